// Writes an invoice for each order with NestJS, and commits an order only after its invoice is written.
import "reflect-metadata";
import { Controller, Inject, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { ClientKafkaProxy, ClientsModule, EventPattern, Payload, Transport } from "@nestjs/microservices";
import { lastValueFrom } from "rxjs";

const client = { brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(",") };

@Controller()
class Billing {
  constructor(@Inject("KAFKA") private readonly kafka: ClientKafkaProxy) {}

  @EventPattern("orders")
  async bill(@Payload() order: { id: string; cents: number }) {
    if (!order?.id) return console.error("Skipping an invalid order");
    await lastValueFrom(this.kafka.emit("invoices", { order: order.id, cents: order.cents }));
  }
}

@Module({
  imports: [ClientsModule.register([{ name: "KAFKA", transport: Transport.KAFKA, options: { client } }])],
  controllers: [Billing],
})
class App {}

const app = await NestFactory.createMicroservice(App, {
  transport: Transport.KAFKA,
  options: { client, consumer: { groupId: "billing" } },
});
await app.listen();

// Writes an invoice for each order, with the default settings of NestJS and its Kafka transport.
import "reflect-metadata";
import { Controller, Inject, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { ClientKafkaProxy, ClientsModule, EventPattern, Payload, Transport } from "@nestjs/microservices";

const client = { brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(",") };

@Controller()
class Billing {
  constructor(@Inject("KAFKA") private readonly kafka: ClientKafkaProxy) {}

  @EventPattern("orders")
  bill(@Payload() order: { id: string; cents: number }) {
    this.kafka.emit("invoices", { order: order.id, cents: order.cents });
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

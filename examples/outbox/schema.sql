create table orders (id text primary key, customer text not null, cents integer not null);
create table outbox (position bigserial primary key, key text not null, value text not null);

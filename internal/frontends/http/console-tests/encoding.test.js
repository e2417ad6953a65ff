// Sending JSON with the schema of a subject.

import { setUp } from "./support/user.js";

const { broker, scenario } = setUp("durability=os");

scenario("the form encodes with the topic's schema or a chosen one, and names a wrong field", async (user) => {
  const order = { type: "record", name: "Order", fields: [{ name: "count", type: "long" }] };
  const payments = 'syntax = "proto3"; message In { int32 paid = 1; } message Out { int32 refunded = 1; }';
  await broker.api("registry/subjects/orders-value/versions", { schema: JSON.stringify(order) });
  await broker.api("registry/subjects/orders-Payment/versions", { schemaType: "PROTOBUF", schema: payments });
  await broker.topic("orders", [{ value: "plain" }]);

  await user.opens("topics/orders/produce");
  await user.sees("Value subject");
  await user.sees("Key subject", false);
  await user.fills({ Value: '{"count": "many"}' });
  await user.clicks("Send");
  await user.sees("The value does not fit version 1 of orders-value: count:");
  user.expectedErrors(/status of 400/);
  await user.inspects("produce-with-schema");
  await user.fills({ Value: '{"count": 9007199254740993}' });
  await user.clicks("Send");
  await user.sees("at offset 1.");
  await user.fills({ Value: '{"refunded": 5}', "Value subject": "orders-Payment", "Value message": "Out" });
  await user.clicks("Send");
  await user.sees("at offset 2.");

  await user.opens("topics/orders/produce?partition=0&offset=0");
  await user.sees("Value subject", false);
  await user.opens("topics/orders");
  await user.sees('{"count": 9007199254740993}');
  await user.sees('{"refunded": 5}');
});

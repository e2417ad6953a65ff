// Made-up orders, for tests and pictures.

const ITEMS = ["green tea", "espresso beans", "oat biscuits", "teapot", "lemon cake", "milk jug", "cocoa"];
const CITIES = ["Prague", "Lisbon", "Osaka", "Nairobi", "Toronto"];

/** @param {number} length */
export const orders = (length, first = 48_000) => Array.from({ length }, (_, i) => order(first + i));

/** @param {number} id */
const order = (id) => ({
  key: `customer-${1000 + ((id * 7919) % 900)}`,
  value: JSON.stringify({
    order: id,
    item: ITEMS[id % 7],
    quantity: 1 + (id % 3),
    cents: 450 + ((id * 1370) % 6000),
    city: CITIES[id % 5],
  }),
  headers: [{ name: "source", value: id % 2 ? "web" : "app" }],
});

import { order } from "../../../orders.js";

export const POST = (event) => event.platform.idempotent(() => order(event))(event.request);

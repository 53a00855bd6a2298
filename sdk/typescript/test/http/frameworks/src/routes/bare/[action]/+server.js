export { order as POST } from "../../../orders.js";

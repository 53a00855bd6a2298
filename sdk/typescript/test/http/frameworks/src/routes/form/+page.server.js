import { order } from "../../orders.js";

export const actions = {
  default: async (event) => order({ ...event, params: Object.fromEntries(await event.request.formData()) }),
};

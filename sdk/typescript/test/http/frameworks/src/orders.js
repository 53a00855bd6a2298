import { error, redirect } from "@sveltejs/kit";

/** `platform` comes from the test. */
export function order({ params, platform }) {
  platform.effect();
  if (params.action === "declined") error(402, { message: "card declined", code: 7 });
  if (params.action === "forbidden") error(403);
  redirect(303, params.action === "login" ? "/login" : "/orders/7");
}

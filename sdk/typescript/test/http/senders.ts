/** Signs deliveries with each sender's own library. */

import { sign as signGitHub } from "@octokit/webhooks-methods";
import "@shopify/shopify-api/adapters/node";
import { createSHA256HMAC } from "@shopify/shopify-api/runtime";
import { Webhook } from "standardwebhooks";
import Stripe from "stripe";

const secret = (name: string): string => `whsec_${btoa(`${name}-secret`)}`;

/** Every server accepts `current` and `previous`. */
export const secrets = { current: secret("current"), previous: secret("previous"), wrong: secret("wrong") };

export interface Signing {
  readonly sender: "stripe" | "github" | "shopify" | "standard";
  readonly secret?: keyof typeof secrets;
  /** Seconds since it was signed. */
  readonly age?: number;
  /** Changes the body after signing. */
  readonly tamper?: boolean;
}

export async function signatureHeaders(signing: Signing, id: string, payload: string): Promise<Record<string, string>> {
  const key = secrets[signing.secret ?? "current"];
  const timestamp = Math.floor(Date.now() / 1000) - (signing.age ?? 0);
  switch (signing.sender) {
    case "stripe":
      return { "Stripe-Signature": await Stripe.webhooks.generateTestHeaderStringAsync({ payload, secret: key, timestamp }) };
    case "github":
      return { "X-GitHub-Delivery": id, "X-Hub-Signature-256": await signGitHub(key, payload) };
    case "shopify":
      return { "X-Shopify-Webhook-Id": id, "X-Shopify-Hmac-Sha256": await createSHA256HMAC(key, payload) };
    case "standard": {
      // During a rotation the sender lists one signature for each secret.
      const signatures = [secrets.wrong, key].map((k) => new Webhook(k).sign(id, new Date(timestamp * 1000), payload));
      return { "Webhook-Id": id, "Webhook-Timestamp": String(timestamp), "Webhook-Signature": signatures.join(" ") };
    }
  }
}

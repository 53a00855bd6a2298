import { Server } from "./.svelte-kit/output/server/index.js";
import { manifest } from "./.svelte-kit/output/server/manifest.js";

const kit = new Server(manifest);
await kit.init({ env: {} });

export const svelteKit = (request, platform) => kit.respond(request, { platform, getClientAddress: () => "127.0.0.1" });

export function handle({ event, resolve }) {
  if (event.url.pathname !== "/form") return resolve(event);
  return event.platform.idempotent((request) => resolve(Object.assign(event, { request })))(event.request);
}

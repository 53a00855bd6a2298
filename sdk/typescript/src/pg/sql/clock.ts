/** The database's time. */
export const clock = `\
SELECT floor(extract(epoch FROM now()) * 1000)::INT8::TEXT AS now_ms`;

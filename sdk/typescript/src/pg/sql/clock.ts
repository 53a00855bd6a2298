/** The database's time. As text, as in `insert`. */
export const clock = `\
SELECT floor(extract(epoch FROM now()) * 1000)::INT8::TEXT AS now_ms`;

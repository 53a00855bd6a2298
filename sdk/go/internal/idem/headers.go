package idem

// NeverStoredHeaders are specific to one connection, credential or response.
var NeverStoredHeaders = []string{
	"Set-Cookie", "Set-Cookie2", "Authorization", "Www-Authenticate", "Authentication-Info",
	"Proxy-Authorization", "Proxy-Authenticate", "Proxy-Authentication-Info",
	"Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
	"Date", "Content-Length", "Idempotency-Key",
	"X-Middleware-Set-Cookie", // Next.js copies cookies here
}

module github.com/warifu/warifu/deploy/release/compat

go 1.27.0

require (
	github.com/warifu/warifu v0.2.0
	golang.org/x/exp v0.0.0-20261211212107-2c960c75c82f
	golang.org/x/tools v0.54.0
)

require (
	github.com/warifu/warifu/sdk/go v0.2.0 // indirect
	golang.org/x/mod v0.44.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
)

replace (
	github.com/warifu/warifu => ../../..
	github.com/warifu/warifu/api => ../../../api
	github.com/warifu/warifu/sdk/go => ../../../sdk/go
	github.com/warifu/warifu/sdk/go/idemhttp/idemconnect => ../../../sdk/go/idemhttp/idemconnect
	github.com/warifu/warifu/sdk/go/idemhttp/idemjwt => ../../../sdk/go/idemhttp/idemjwt
	github.com/warifu/warifu/sdk/go/warifutest => ../../../sdk/go/warifutest
)

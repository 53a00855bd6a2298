module github.com/warifu/warifu/sdk/go/idemhttp/idemconnect

go 1.27.0

require (
	connectrpc.com/connect v1.21.1
	github.com/warifu/warifu/sdk/go v0.2.0
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5
	google.golang.org/protobuf v1.36.12
)

require (
	connectrpc.com/connect/v2 v2.2.0 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/coder/websocket v1.8.17 // indirect
	github.com/planetscale/vtprotobuf v0.6.1-0.20240319094008-0393e58bdf10 // indirect
	github.com/warifu/warifu/api v0.2.0 // indirect
	go.opentelemetry.io/otel v1.48.0 // indirect
	go.opentelemetry.io/otel/trace v1.48.0 // indirect
)

replace (
	github.com/warifu/warifu/api => ../../../../api
	github.com/warifu/warifu/sdk/go => ../..
)

module github.com/warifu/warifu/sdk/go

go 1.27.0

require (
	connectrpc.com/connect/v2 v2.2.0
	github.com/coder/websocket v1.8.17
	github.com/google/go-cmp v0.7.0
	github.com/warifu/warifu/api v0.2.0
	go.opentelemetry.io/otel v1.48.0
	go.opentelemetry.io/otel/trace v1.48.0
	go.uber.org/goleak v1.3.0
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5
	google.golang.org/protobuf v1.36.12
	pgregory.net/rapid v1.3.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/planetscale/vtprotobuf v0.6.1-0.20240319094008-0393e58bdf10 // indirect
)

replace github.com/warifu/warifu/api => ../../api

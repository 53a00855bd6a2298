module github.com/warifu/warifu/api

go 1.27.0

require (
	connectrpc.com/connect/v2 v2.2.0
	github.com/planetscale/vtprotobuf v0.6.1-0.20240319094008-0393e58bdf10 // later versions would raise every application's gRPC
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5
	google.golang.org/protobuf v1.36.12
)

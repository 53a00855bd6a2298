module github.com/warifu/warifu/sdk/go/sqltx/conformance

go 1.27.0

require (
	github.com/jackc/pgx/v5 v5.14.1
	github.com/warifu/warifu v0.2.0
	github.com/warifu/warifu/sdk/go v0.2.0
	gorm.io/driver/postgres v1.6.3
	gorm.io/gorm v1.31.2
)

require (
	connectrpc.com/connect/v2 v2.2.0 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/coder/websocket v1.8.17 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.4 // indirect
	github.com/jinzhu/inflection v1.0.0 // indirect
	github.com/jinzhu/now v1.1.5 // indirect
	github.com/planetscale/vtprotobuf v0.6.1-0.20240319094008-0393e58bdf10 // indirect
	github.com/warifu/warifu/api v0.2.0 // indirect
	go.opentelemetry.io/otel v1.48.0 // indirect
	go.opentelemetry.io/otel/trace v1.48.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace (
	github.com/warifu/warifu => ../../../..
	github.com/warifu/warifu/api => ../../../../api
	github.com/warifu/warifu/sdk/go => ../..
	github.com/warifu/warifu/sdk/go/idemhttp/idemconnect => ../../idemhttp/idemconnect
	github.com/warifu/warifu/sdk/go/idemhttp/idemjwt => ../../idemhttp/idemjwt
	github.com/warifu/warifu/sdk/go/warifutest => ../../warifutest
)

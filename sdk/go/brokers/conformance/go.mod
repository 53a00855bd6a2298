module github.com/warifu/warifu/sdk/go/brokers/conformance

go 1.27.0

require (
	github.com/Azure/go-amqp v1.7.0
	github.com/aws/aws-lambda-go v1.55.1
	github.com/aws/aws-sdk-go-v2 v1.52.0
	github.com/aws/aws-sdk-go-v2/service/sqs v1.55.6
	github.com/jackc/pgx/v5 v5.14.1
	github.com/nats-io/nats.go v1.56.0
	github.com/rabbitmq/amqp091-go v1.17.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/twmb/franz-go v1.22.6
	github.com/twmb/franz-go/pkg/kadm v1.20.1
	github.com/twmb/franz-go/pkg/kfake v0.0.0-20260918054303-01f206a7e32c
	github.com/twmb/franz-go/pkg/kmsg v1.15.3
	github.com/warifu/warifu v0.2.0
	github.com/warifu/warifu/sdk/go v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/amqp10 v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/jetstream v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/kafka v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/rabbitmq v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/redisstream v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/sqs v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/sqslambda v0.2.0
)

require (
	connectrpc.com/connect/v2 v2.2.0 // indirect
	github.com/aws/aws-sdk-go-v2/internal/configsources v1.5.23 // indirect
	github.com/aws/aws-sdk-go-v2/internal/endpoints/v2 v2.8.23 // indirect
	github.com/aws/smithy-go v1.34.0 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/coder/websocket v1.8.17 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.4 // indirect
	github.com/klauspost/compress v1.21.1 // indirect
	github.com/nats-io/nkeys v0.4.16 // indirect
	github.com/nats-io/nuid v1.0.1 // indirect
	github.com/pierrec/lz4/v4 v4.2.1 // indirect
	github.com/planetscale/vtprotobuf v0.6.1-0.20240319094008-0393e58bdf10 // indirect
	github.com/warifu/warifu/api v0.2.0 // indirect
	go.opentelemetry.io/otel v1.48.0 // indirect
	go.opentelemetry.io/otel/trace v1.48.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/crypto v0.61.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace (
	github.com/warifu/warifu => ../../../..
	github.com/warifu/warifu/api => ../../../../api
	github.com/warifu/warifu/sdk/go => ../..
	github.com/warifu/warifu/sdk/go/brokers/amqp10 => ../amqp10
	github.com/warifu/warifu/sdk/go/brokers/jetstream => ../jetstream
	github.com/warifu/warifu/sdk/go/brokers/kafka => ../kafka
	github.com/warifu/warifu/sdk/go/brokers/rabbitmq => ../rabbitmq
	github.com/warifu/warifu/sdk/go/brokers/redisstream => ../redisstream
	github.com/warifu/warifu/sdk/go/brokers/sqs => ../sqs
	github.com/warifu/warifu/sdk/go/brokers/sqslambda => ../sqslambda
	github.com/warifu/warifu/sdk/go/idemhttp/idemconnect => ../../idemhttp/idemconnect
	github.com/warifu/warifu/sdk/go/idemhttp/idemjwt => ../../idemhttp/idemjwt
	github.com/warifu/warifu/sdk/go/warifutest => ../../warifutest
)

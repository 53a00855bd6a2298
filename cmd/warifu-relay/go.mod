module github.com/warifu/warifu/cmd/warifu-relay

go 1.27.0

require (
	github.com/aws/aws-sdk-go-v2 v1.52.0
	github.com/aws/aws-sdk-go-v2/config v1.34.7
	github.com/aws/aws-sdk-go-v2/service/sqs v1.55.6
	github.com/jackc/pgx/v5 v5.14.1
	github.com/nats-io/nats.go v1.56.0
	github.com/prometheus/client_golang v1.25.0
	github.com/rabbitmq/amqp091-go v1.17.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/spf13/pflag v1.1.0
	github.com/twmb/franz-go v1.22.6
	github.com/twmb/franz-go/pkg/kmsg v1.15.3
	github.com/warifu/warifu v0.2.0
	github.com/warifu/warifu/sdk/go v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/amqp10 v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/jetstream v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/kafka v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/rabbitmq v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/redisstream v0.2.0
	github.com/warifu/warifu/sdk/go/brokers/sqs v0.2.0
	golang.org/x/oauth2 v0.38.0
	golang.org/x/sync v0.25.0
)

require (
	connectrpc.com/connect/v2 v2.2.0 // indirect
	github.com/Azure/go-amqp v1.7.0 // indirect
	github.com/aws/aws-sdk-go-v2/credentials v1.22.7 // indirect
	github.com/aws/aws-sdk-go-v2/feature/ec2/imds v1.20.21 // indirect
	github.com/aws/aws-sdk-go-v2/internal/configsources v1.5.24 // indirect
	github.com/aws/aws-sdk-go-v2/internal/endpoints/v2 v2.8.24 // indirect
	github.com/aws/aws-sdk-go-v2/internal/v4a v1.5.24 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/accept-encoding v1.13.35 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/presigned-url v1.14.24 // indirect
	github.com/aws/aws-sdk-go-v2/service/signin v1.16.7 // indirect
	github.com/aws/aws-sdk-go-v2/service/sso v1.41.7 // indirect
	github.com/aws/aws-sdk-go-v2/service/ssooidc v1.46.7 // indirect
	github.com/aws/aws-sdk-go-v2/service/sts v1.57.7 // indirect
	github.com/aws/smithy-go v1.34.0 // indirect
	github.com/beorn7/perks v1.0.1 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/coder/websocket v1.8.17 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.4 // indirect
	github.com/klauspost/compress v1.21.1 // indirect
	github.com/munnerz/goautoneg v0.0.0-20191010083416-a7dc8b61c822 // indirect
	github.com/nats-io/nkeys v0.4.16 // indirect
	github.com/nats-io/nuid v1.0.1 // indirect
	github.com/pandatix/go-abnf v0.5.5 // indirect
	github.com/pierrec/lz4/v4 v4.2.1 // indirect
	github.com/planetscale/vtprotobuf v0.6.1-0.20240319094008-0393e58bdf10 // indirect
	github.com/prometheus/client_model v0.6.3 // indirect
	github.com/prometheus/common v0.75.0 // indirect
	github.com/prometheus/procfs v0.22.0 // indirect
	github.com/warifu/warifu/api v0.2.0 // indirect
	go.opentelemetry.io/otel v1.48.0 // indirect
	go.opentelemetry.io/otel/trace v1.48.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/crypto v0.61.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20261221170044-6871568f69e5 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace (
	github.com/warifu/warifu => ../..
	github.com/warifu/warifu/api => ../../api
	github.com/warifu/warifu/sdk/go => ../../sdk/go
	github.com/warifu/warifu/sdk/go/brokers/amqp10 => ../../sdk/go/brokers/amqp10
	github.com/warifu/warifu/sdk/go/brokers/jetstream => ../../sdk/go/brokers/jetstream
	github.com/warifu/warifu/sdk/go/brokers/kafka => ../../sdk/go/brokers/kafka
	github.com/warifu/warifu/sdk/go/brokers/rabbitmq => ../../sdk/go/brokers/rabbitmq
	github.com/warifu/warifu/sdk/go/brokers/redisstream => ../../sdk/go/brokers/redisstream
	github.com/warifu/warifu/sdk/go/brokers/sqs => ../../sdk/go/brokers/sqs
	github.com/warifu/warifu/sdk/go/idemhttp/idemconnect => ../../sdk/go/idemhttp/idemconnect
	github.com/warifu/warifu/sdk/go/idemhttp/idemjwt => ../../sdk/go/idemhttp/idemjwt
	github.com/warifu/warifu/sdk/go/warifutest => ../../sdk/go/warifutest
)

module github.com/warifu/warifu/api/validate

go 1.27.0

require (
	github.com/getkin/kin-openapi v0.154.0
	github.com/pb33f/libopenapi v0.46.0
	github.com/santhosh-tekuri/jsonschema/v6 v6.0.3
	github.com/warifu/warifu v0.2.0
)

require (
	github.com/bahlo/generic-list-go v0.2.0 // indirect
	github.com/buger/jsonparser v1.6.1 // indirect
	github.com/go-openapi/jsonpointer v1.0.2 // indirect
	github.com/pb33f/go-yaml v0.2.0 // indirect
	github.com/pb33f/jsonpath v0.8.5 // indirect
	github.com/pb33f/ordered-map/v2 v2.3.2 // indirect
	github.com/warifu/warifu/sdk/go v0.2.0 // indirect
	go.yaml.in/yaml/v4 v4.0.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)

replace (
	github.com/warifu/warifu => ../..
	github.com/warifu/warifu/api => ..
	github.com/warifu/warifu/sdk/go => ../../sdk/go
	github.com/warifu/warifu/sdk/go/idemhttp/idemconnect => ../../sdk/go/idemhttp/idemconnect
	github.com/warifu/warifu/sdk/go/idemhttp/idemjwt => ../../sdk/go/idemhttp/idemjwt
	github.com/warifu/warifu/sdk/go/warifutest => ../../sdk/go/warifutest
)

module github.com/warifu/warifu/deploy/terraform/check

go 1.27.0

require (
	github.com/hashicorp/terraform-config-inspect v0.0.0-20260904064934-75d64de68c31
	github.com/warifu/warifu v0.2.0
	github.com/warifu/warifu/sdk/go v0.2.0
	go.yaml.in/yaml/v3 v3.0.6
)

require (
	github.com/agext/levenshtein v1.2.2 // indirect
	github.com/apparentlymart/go-textseg/v15 v15.0.0 // indirect
	github.com/davecgh/go-spew v1.1.2-0.20180830191138-d8f796af33cc // indirect
	github.com/google/go-cmp v0.7.0 // indirect
	github.com/hashicorp/hcl v0.0.0-20170504190234-a4b07c25de5f // indirect
	github.com/hashicorp/hcl/v2 v2.20.1 // indirect
	github.com/mitchellh/go-wordwrap v1.0.0 // indirect
	github.com/zclconf/go-cty v1.14.4 // indirect
	golang.org/x/mod v0.43.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	golang.org/x/tools v0.53.0 // indirect
)

replace (
	github.com/warifu/warifu => ../../..
	github.com/warifu/warifu/api => ../../../api
	github.com/warifu/warifu/sdk/go => ../../../sdk/go
	github.com/warifu/warifu/sdk/go/idemhttp/idemconnect => ../../../sdk/go/idemhttp/idemconnect
	github.com/warifu/warifu/sdk/go/idemhttp/idemjwt => ../../../sdk/go/idemhttp/idemjwt
	github.com/warifu/warifu/sdk/go/warifutest => ../../../sdk/go/warifutest
)

version: v2
clean: true
plugins:
  - local: [go, tool, -modfile=tools/go.mod, protoc-gen-go]
    out: gen
    opt: paths=source_relative
  - local: [go, tool, -modfile=tools/go.mod, protoc-gen-connect-go]
    out: gen
    opt: paths=source_relative
  # Only the batches and what they carry; all other messages are rare.
  - local: [go, tool, -modfile=tools/go.mod, protoc-gen-go-vtproto]
    out: gen
    opt:
      - paths=source_relative
      - features=marshal+size+unmarshal_unsafe
      # Decodes into the room that the caller made; no pool is generated.
      - pool=github.com/warifu/warifu/api/gen/warifu/v1.BatchClaimRequest
      - pool=github.com/warifu/warifu/api/gen/warifu/v1.ClaimRequest
      - pool=github.com/warifu/warifu/api/gen/warifu/v1.BatchCompleteRequest
    types:
      - warifu.v1.BatchClaimRequest
      - warifu.v1.BatchClaimResponse
      - warifu.v1.BatchCompleteRequest
      - warifu.v1.BatchCompleteResponse
      - warifu.v1.ExtendRequest
      - warifu.v1.ExtendResponse
      - warifu.v1.SaveRequest
      - warifu.v1.SaveResponse
      - warifu.v1.ItemError # buf generates only the files that declare a listed type

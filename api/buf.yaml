version: v2
modules:
  - path: .
    excludes: [gen, tools, node_modules]
lint:
  use: [STANDARD]
breaking:
  # The binary and JSON formats, and everything that a caller can name. Generated code is no API.
  use: [WIRE_JSON, PACKAGE_SERVICE_NO_DELETE, RPC_NO_DELETE, FIELD_NO_DELETE, ENUM_VALUE_NO_DELETE]

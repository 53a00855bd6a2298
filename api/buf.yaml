version: v2
modules:
  - path: .
    excludes: [gen, tools, node_modules]
lint:
  use: [STANDARD]
breaking:
  # Generated code is public API too, so FILE and not only the wire format.
  use: [FILE]

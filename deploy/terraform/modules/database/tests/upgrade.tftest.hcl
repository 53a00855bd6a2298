mock_provider "kubernetes" {}
mock_provider "tls" {}

variables {
  namespace = "warifu"
}

run "new_cluster" {
  assert {
    condition     = kubernetes_stateful_set_v1.nodes.spec[0].template[0].spec[0].container[0].image == local.new_cluster_image
    error_message = "a new cluster gets the pinned image"
  }
}

run "next_regular" {
  command = plan
  variables {
    image = "cockroachdb/cockroach:v26.4.0"
  }
}

run "skips_a_regular" {
  command = plan
  variables {
    image = "cockroachdb/cockroach:v27.1.0"
  }
  expect_failures = [kubernetes_stateful_set_v1.nodes]
}

run "after_finalization" {
  command = plan
  variables {
    image           = "cockroachdb/cockroach:v27.2.0"
    cluster_version = "26.4"
  }
}

run "skips_from_an_innovation" {
  command = plan
  variables {
    image           = "cockroachdb/cockroach:v27.1.0"
    cluster_version = "26.3"
  }
  expect_failures = [kubernetes_stateful_set_v1.nodes]
}

run "downgrade" {
  command = plan
  variables {
    image = "cockroachdb/cockroach:v25.4.17"
  }
  expect_failures = [kubernetes_stateful_set_v1.nodes]
}

run "digest" {
  command = plan
  variables {
    image = "cockroachdb/cockroach@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
  }
}

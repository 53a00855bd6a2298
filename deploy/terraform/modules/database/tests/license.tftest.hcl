mock_provider "kubernetes" {}
mock_provider "tls" {}

variables {
  namespace = "warifu"
}

run "without_key" {
  command = plan
  assert {
    condition     = length(kubernetes_secret_v1.license) == 0
    error_message = "the key is optional"
  }
}

run "with_key" {
  variables {
    license_key = "crl-0-Zmlyc3Q\n"
  }
  assert {
    condition     = kubernetes_secret_v1.license[0].data.key == "crl-0-Zmlyc3Q"
    error_message = "the Secret holds the trimmed key"
  }
  assert {
    condition     = kubernetes_job_v1.init.spec[0].template[0].spec[0].container[0].env[1].value_from[0].secret_key_ref[0].name == "cockroach-license"
    error_message = "the Job reads the Secret"
  }
  assert {
    condition     = !strcontains(jsonencode(kubernetes_job_v1.init.spec), "Zmlyc3Q")
    error_message = "the Job does not contain the key"
  }
}

run "malformed_key" {
  command = plan
  variables {
    license_key = "'crl-0-Zmlyc3Q'"
  }
  expect_failures = [var.license_key]
}

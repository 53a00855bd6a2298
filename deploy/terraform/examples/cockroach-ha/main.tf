# Servers on a CockroachDB of three nodes, both in one cluster. Where somebody else runs
# the database (CockroachDB Cloud), leave its module out: see the README of modules/database.
terraform {
  required_version = ">= 1.9"

  required_providers {
    kubernetes = {
      source  = "hashicorp/kubernetes"
      version = ">= 3.0"
    }
    tls = {
      source  = "hashicorp/tls"
      version = ">= 4.0"
    }
  }
}

# The cluster is the one that KUBE_CONFIG_PATH leads to.
provider "kubernetes" {}

variable "image" {
  description = "Image of Warifu, with its tag or digest, from where your cluster finds it."
  type        = string
}

variable "namespace" {
  description = "Namespace that is made."
  type        = string
  default     = "warifu"
}

variable "monitoring_namespace" {
  description = "Namespace of Grafana and Prometheus, which is there already."
  type        = string
  default     = "monitoring"
}

variable "cockroach_license_key" {
  description = "CockroachDB licence key; set TF_VAR_cockroach_license_key. Without one the cluster is throttled after 7 days."
  type        = string
  default     = null
  sensitive   = true
}

resource "kubernetes_namespace_v1" "this" {
  metadata {
    name   = var.namespace
    labels = { "pod-security.kubernetes.io/enforce" = "restricted" }
  }
}

module "database" {
  source = "../../modules/database"

  namespace    = kubernetes_namespace_v1.this.metadata[0].name
  nodes        = 3
  license_key  = var.cockroach_license_key
  metrics_from = [var.monitoring_namespace]
}

module "warifu" {
  source = "../../modules/service"

  namespace          = kubernetes_namespace_v1.this.metadata[0].name
  image              = var.image
  store              = "cockroach"
  store_url_secret   = module.database.store_url_secret
  store_certs_secret = module.database.store_certs_secret
  replicas           = 3
  network_policy     = { metrics_from = [var.monitoring_namespace] }
}

module "observability" {
  source = "../../modules/observability"

  namespace = var.monitoring_namespace
}

output "url" {
  description = "Address of the API in the cluster."
  value       = module.warifu.url
}

output "ca_certificate" {
  description = "Authority of the server's certificate, for clients."
  value       = module.warifu.ca_certificate
}

# Warifu servers and a three-node CockroachDB cluster in one Kubernetes cluster. For a
# managed database such as CockroachDB Cloud, see modules/database/README.md.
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

# Set KUBE_CONFIG_PATH to select the cluster.
provider "kubernetes" {}

variable "image" {
  description = "Warifu image with a tag or digest, in a registry that your cluster can reach."
  type        = string
}

variable "namespace" {
  description = "Namespace to create."
  type        = string
  default     = "warifu"
}

variable "monitoring_namespace" {
  description = "Existing namespace of Grafana and Prometheus."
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

  # To upgrade CockroachDB, set image and cluster_version: docs/runbooks/cockroach-upgrade.md.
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
  description = "In-cluster URL of the API."
  value       = module.warifu.url
}

output "ca_certificate" {
  description = "CA certificate that clients use to verify the servers."
  value       = module.warifu.ca_certificate
}

# The servers of one region.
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

variable "namespace" {
  description = "Namespace to create."
  type        = string
}

variable "image" {
  description = "Warifu image with a tag or digest."
  type        = string
}

variable "store_url" {
  description = "Database URL that points to this region's nodes."
  type        = string
  sensitive   = true
}

variable "keys" {
  description = "The page-token and log-hash keys that all servers share."
  type        = map(string)
  sensitive   = true
}

resource "kubernetes_namespace_v1" "this" {
  metadata {
    name   = var.namespace
    labels = { "pod-security.kubernetes.io/enforce" = "restricted" }
  }
}

resource "kubernetes_secret_v1" "store" {
  metadata {
    name      = "warifu-store"
    namespace = kubernetes_namespace_v1.this.metadata[0].name
  }
  data = { url = var.store_url }
}

resource "kubernetes_secret_v1" "keys" {
  metadata {
    name      = "warifu-keys"
    namespace = kubernetes_namespace_v1.this.metadata[0].name
  }
  data = var.keys
}

module "warifu" {
  source = "../../../modules/service"

  namespace        = kubernetes_namespace_v1.this.metadata[0].name
  image            = var.image
  store            = "cockroach"
  store_url_secret = { name = kubernetes_secret_v1.store.metadata[0].name }
  keys_secret      = kubernetes_secret_v1.keys.metadata[0].name
  replicas         = 3
}

output "ca_certificate" {
  description = "CA certificate that clients use to verify the servers."
  value       = module.warifu.ca_certificate
}

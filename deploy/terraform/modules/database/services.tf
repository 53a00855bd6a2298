locals {
  selector = {
    "app.kubernetes.io/name"     = "cockroachdb"
    "app.kubernetes.io/instance" = var.name
  }
  nodes  = merge(local.selector, { "app.kubernetes.io/component" = "database" })
  init   = merge(local.selector, { "app.kubernetes.io/component" = "init" })
  labels = merge(var.labels, local.selector, { "app.kubernetes.io/managed-by" = "terraform" })

  sql_port  = 26257
  http_port = 8080

  public      = "${var.name}-public"
  public_host = "${local.public}.${var.namespace}.svc"
  node_host   = "${var.name}.${var.namespace}.svc.cluster.local"
}

# The nodes' own names. They find each other before they are ready.
resource "kubernetes_service_v1" "nodes" {
  metadata {
    name      = var.name
    namespace = var.namespace
    labels    = local.labels
  }
  spec {
    cluster_ip                  = "None"
    publish_not_ready_addresses = true
    selector                    = local.nodes

    port {
      name        = "sql"
      port        = local.sql_port
      target_port = "sql"
    }
    port {
      name        = "http"
      port        = local.http_port
      target_port = "http"
    }
  }
}

# Any node that is ready, for clients.
resource "kubernetes_service_v1" "public" {
  metadata {
    name      = local.public
    namespace = var.namespace
    labels    = local.labels
  }
  spec {
    selector = local.nodes

    port {
      name        = "sql"
      port        = local.sql_port
      target_port = "sql"
    }
    port {
      name        = "http"
      port        = local.http_port
      target_port = "http"
    }
  }
}

# With one node of three gone the others go on; with two they do not.
resource "kubernetes_pod_disruption_budget_v1" "nodes" {
  metadata {
    name      = var.name
    namespace = var.namespace
    labels    = local.labels
  }
  spec {
    max_unavailable = "1"

    selector {
      match_labels = local.nodes
    }
  }
}

resource "kubernetes_network_policy_v1" "nodes" {
  metadata {
    name      = var.name
    namespace = var.namespace
    labels    = local.labels
  }
  spec {
    policy_types = ["Ingress"]

    pod_selector {
      match_labels = local.nodes
    }
    # The nodes, the init Job, Warifu and its migration are in this namespace.
    ingress {
      ports {
        port     = "sql"
        protocol = "TCP"
      }
      from {
        pod_selector {}
      }
    }
    # Without a namespace there is no rule: a rule without "from" would open the port.
    dynamic "ingress" {
      for_each = length(var.metrics_from) == 0 ? [] : [var.metrics_from]
      content {
        ports {
          port     = "http"
          protocol = "TCP"
        }
        dynamic "from" {
          for_each = ingress.value
          content {
            namespace_selector {
              match_labels = { "kubernetes.io/metadata.name" = from.value }
            }
          }
        }
      }
    }
  }
}

resource "kubernetes_service_account_v1" "nodes" {
  metadata {
    name        = var.name
    namespace   = var.namespace
    labels      = local.labels
    annotations = { "warifu/first-image" = coalesce(var.image, local.new_cluster_image) }
  }
  automount_service_account_token = false

  # The annotation is written once, with the cluster. See image.tf.
  lifecycle {
    ignore_changes = [metadata[0].annotations["warifu/first-image"]]
  }
}

resource "kubernetes_horizontal_pod_autoscaler_v2" "servers" {
  count = var.autoscaling == null ? 0 : 1

  metadata {
    name      = var.name
    namespace = var.namespace
    labels    = local.labels
  }
  spec {
    min_replicas = local.replicas
    max_replicas = var.autoscaling.max

    scale_target_ref {
      api_version = "apps/v1"
      kind        = "Deployment"
      name        = kubernetes_deployment_v1.servers[0].metadata[0].name
    }
    metric {
      type = "Resource"
      resource {
        name = "cpu"
        target {
          type                = "Utilization"
          average_utilization = var.autoscaling.cpu_percent
        }
      }
    }
    # Peaks come back. One server less in two minutes, when ten were quiet.
    behavior {
      scale_up {
        select_policy                = "Max"
        stabilization_window_seconds = 0
        policy {
          type           = "Percent"
          value          = 100
          period_seconds = 60
        }
      }
      scale_down {
        select_policy                = "Max"
        stabilization_window_seconds = 600
        policy {
          type           = "Pods"
          value          = 1
          period_seconds = 120
        }
      }
    }
  }
  lifecycle {
    precondition {
      condition     = var.autoscaling.max >= local.replicas
      error_message = "autoscaling.max must be at least the number of replicas."
    }
  }
}

# One server is away at a time. An embedded store has no budget: with one server it
# would either forbid every drain of its node or say nothing.
resource "kubernetes_pod_disruption_budget_v1" "servers" {
  count = local.sql ? 1 : 0

  metadata {
    name      = var.name
    namespace = var.namespace
    labels    = local.labels
  }
  spec {
    max_unavailable = "1"

    selector {
      match_labels = local.servers
    }
  }
}

resource "kubernetes_manifest" "service_monitor" {
  count = var.service_monitor ? 1 : 0

  manifest = {
    apiVersion = "monitoring.coreos.com/v1"
    kind       = "ServiceMonitor"
    metadata = {
      name      = var.name
      namespace = var.namespace
      labels    = local.labels
    }
    spec = {
      selector  = { matchLabels = local.servers }
      endpoints = [{ port = "metrics", path = "/metrics", interval = "30s" }]
    }
  }
}

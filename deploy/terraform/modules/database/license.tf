locals {
  licensed = nonsensitive(sensitive(var.license_key != null))
  # Part of the init Job's name, so that a renewed key runs the Job again.
  license_hash = local.licensed ? nonsensitive(sha256(var.license_key)) : ""
}

resource "kubernetes_secret_v1" "license" {
  count = local.licensed ? 1 : 0

  metadata {
    name      = "${var.name}-license"
    namespace = var.namespace
    labels    = local.labels
  }
  data = { key = trimspace(var.license_key) }
}

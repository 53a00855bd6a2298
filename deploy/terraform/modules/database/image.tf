# A CockroachDB upgrade cannot skip a Regular release, and cannot be undone once it is finalized. A
# new version of this module therefore never changes the image of an existing cluster.
locals {
  new_cluster_image = "cockroachdb/cockroach:v26.2.7"
  # Clusters without the annotation were created when 25.2.19 was the default.
  first_image = try(kubernetes_service_account_v1.nodes.metadata[0].annotations["warifu/first-image"], "cockroachdb/cockroach:v25.2.19")
  image       = var.image != null ? var.image : local.first_image

  # Series are counted in quarters. Regular releases are even, and Innovation releases are odd. An
  # image without a version in its tag gives null, and is not checked.
  series = { for name, text in { image = local.image, cluster = var.cluster_version != null ? ":v${var.cluster_version}" : local.first_image } :
    name => try(sum([for i, n in regex(":v(\\d+)\\.([1-4])\\b", text) : tonumber(n) * [4, 1][i]]), null)
  }
  can_upgrade = try(contains(range(3 - local.series.cluster % 2), local.series.image - local.series.cluster), true)
}

check "maintained_series" {
  assert {
    condition     = !can(regex(":v25\\.[1-3]\\.", local.image))
    error_message = "This CockroachDB series is out of maintenance. Upgrade the cluster as docs/runbooks/cockroach-upgrade.md describes."
  }
}

output "service_name" {
  description = "Name of the Service."
  value       = kubernetes_service_v1.api.metadata[0].name
}

output "url" {
  description = "In-cluster URL of the API, for WARIFU_URL."
  value       = "${lower(local.scheme)}://${var.name}.${var.namespace}.svc:${local.api_port}"
}

output "ca_certificate" {
  description = "PEM CA certificate that clients use to verify the servers, or null unless tls is generated."
  value       = one(tls_self_signed_cert.ca[*].cert_pem)
}

output "replicas" {
  description = "Number of servers, or the minimum with autoscaling."
  value       = local.replicas
}

output "resources" {
  description = "CPU and memory per server."
  value       = local.resources
}

output "settings" {
  description = "Server configuration. It contains the paths of secret files, but no secrets."
  value       = local.settings
}

output "termination_grace_seconds" {
  description = "Termination grace period of the server pods."
  value       = local.grace
}

output "migrate_job" {
  description = "Name of the schema migration Job, or null with the embedded store."
  value       = one([for job in kubernetes_job_v1.migrate : job.metadata[0].name])
}

output "store_url_secret" {
  description = "Value for the service module's store_url_secret. It is available once the database is initialized."
  value       = { name = kubernetes_secret_v1.url.metadata[0].name, key = "url" }
  depends_on  = [kubernetes_job_v1.init]
}

output "store_certs_secret" {
  description = "Value for the service module's store_certs_secret."
  value       = kubernetes_secret_v1.client.metadata[0].name
  depends_on  = [kubernetes_job_v1.init]
}

output "host" {
  description = "In-cluster host and port of the database."
  value       = "${local.public_host}:${local.sql_port}"
}

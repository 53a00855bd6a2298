{{- if .Values.autoscaling.enabled }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "warifu.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "warifu.labels" . | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: {{ ternary "StatefulSet" "Deployment" (not (empty .Values.journal.enabled)) }}
    name: {{ include "warifu.name" . }}
  minReplicas: {{ .Values.replicas | default 2 }}
  maxReplicas: {{ .Values.autoscaling.maxReplicas }}
  metrics:
    {{- /* A pod-wide metric is undefined if a sidecar has no CPU request. */}}
    - type: ContainerResource
      containerResource:
        name: cpu
        container: warifu
        target:
          type: Utilization
          averageUtilization: {{ .Values.autoscaling.cpuPercent }}
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - {type: Pods, value: 1, periodSeconds: 120}
{{- end }}

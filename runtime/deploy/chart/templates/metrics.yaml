{{- with .Values.metrics }}
{{- if .tokenSecret }}
# Prometheus asks every gateway, because only one of them describes the cluster.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}
  labels: {{ toJson (merge (include "nbos.labels" $ | fromYaml) .labels) }}
spec:
  selector:
    matchLabels:
      {{- include "nbos.labels" $ | nindent 6 }}
      app.kubernetes.io/component: control
  podMetricsEndpoints:
    - port: http
      path: {{ trimSuffix "/" $.Values.baseUrl }}/metrics
      authorization:
        credentials: { name: {{ .tokenSecret | quote }}, key: token }
{{- end }}
{{- end }}

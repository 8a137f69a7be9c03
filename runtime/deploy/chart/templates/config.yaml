apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
data:
  cluster.toml: | {{- include "nbos.config" . | nindent 4 }}
    {{- .Values.liveConfig | default "" | nindent 4 }}
{{- if not .Values.existingSecret }}
{{- $found := lookup "v1" "Secret" .Release.Namespace .Release.Name }}
{{- $kept := dig "data" dict $found }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
  # The volumes outlive an uninstallation, and their sessions need these secrets.
  annotations: { helm.sh/resource-policy: keep }
# A rendering without a cluster draws new secrets, which would split the nodes. Set existingSecret if this refuses yours.
immutable: {{ dig "immutable" (not $found) $found }}
data:
  token: {{ $kept.token | default (randAlphaNum 48 | b64enc) }}
  mesh: {{ $kept.mesh | default (randAlphaNum 48 | b64enc) }}
{{- end }}

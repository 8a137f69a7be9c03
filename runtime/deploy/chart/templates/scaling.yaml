apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
{{- if gt (int .Values.hosts.max) (int .Values.hosts.count) }}
---
apiVersion: v1
kind: PodTemplate
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
template: {{- include "nbos.pod" (list . "added") | nindent 2 }}
---
# An eviction could take two replicas of a session at once. `nbos drain` empties an added host, and its pod then goes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-added
  labels: {{- include "nbos.labels" . | nindent 4 }}
spec:
  minAvailable: {{ sub .Values.hosts.max .Values.hosts.count }}
  selector:
    matchLabels:
      {{- include "nbos.labels" . | nindent 6 }}
      app.kubernetes.io/component: added
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get, create, delete] }
  - { apiGroups: [""], resources: [podtemplates], resourceNames: [{{ .Release.Name | quote }}], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }} }
subjects:
  - { kind: ServiceAccount, name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }} }
{{- end }}

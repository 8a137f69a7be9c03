apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-mesh
  labels: {{- include "nbos.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes have to find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "nbos.labels" . | nindent 4 }}
  ports:
    - { name: mesh, port: 7601 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "nbos.labels" . | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  # Terminals, the Git panel and files beyond the limits are at one gateway, so a client stays with it.
  sessionAffinity: ClientIP
  selector:
    {{- include "nbos.labels" . | nindent 4 }}
    app.kubernetes.io/component: control
  ports:
    - { name: http, port: {{ .Values.service.port }}, targetPort: http }
{{- with .Values.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $.Release.Name }}
  labels: {{- include "nbos.labels" $ | nindent 4 }}
  {{- $affinity := dict "nginx.ingress.kubernetes.io/affinity" "cookie" "nginx.ingress.kubernetes.io/affinity-mode" "persistent" }}
  # ingress-nginx goes round the Service, and needs an affinity of its own.
  annotations: {{ toJson (mergeOverwrite $affinity (default (dict) .annotations)) }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls:
    - { hosts: [{{ .host | quote }}], secretName: {{ .tlsSecret }} }
  {{- end }}
  rules:
    - host: {{ required "ingress.host is needed" .host | quote }}
      http:
        paths:
          - path: {{ $.Values.baseUrl }}
            pathType: Prefix
            backend:
              service: { name: {{ $.Release.Name }}, port: { name: http } }
{{- end }}
{{- end }}

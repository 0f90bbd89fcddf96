{{- define "petal.image" -}}
{{ required "image: name the image that was built from petal's Containerfile" .Values.image | quote }}
{{- end }}

{{/* What all containers of the controller have. */}}
{{- define "petal.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources:
  requests: {cpu: 10m, memory: 32Mi}
{{- end }}

{{- define "petal.image" -}}
{{ required "image: name the image that was built from petal's Containerfile" .Values.image | quote }}
{{- end }}

{{/* Settings shared by all containers of the controller. */}}
{{- define "petal.confined" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources:
  requests: {cpu: 10m, memory: 32Mi}
{{- end }}

{{- define "petal.chapSecret" }}{{ .Values.chapSecret | default "petal-csi-chap" }}{{ end }}

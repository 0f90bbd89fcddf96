{{- if not .Values.chapSecret }}
{{- /* Machines store the secret with their logins, so it must never change. */}}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "petal.chapSecret" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "petal.chapSecret" . }}
  namespace: {{ .Release.Namespace }}
  annotations: {helm.sh/resource-policy: keep}
immutable: true
data:
  secret: {{ dig "data" "secret" (randAlphaNum 24 | b64enc) $old | quote }}
{{- end }}

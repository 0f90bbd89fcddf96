{{- if .Values.snapshotMetadata.tlsSecret }}
{{- if not .Values.snapshots }}{{ fail "snapshotMetadata needs snapshots: true" }}{{ end }}
apiVersion: v1
kind: Service
metadata:
  name: petal-csi-metadata
  namespace: {{ .Release.Namespace }}
spec:
  selector: {app.kubernetes.io/name: petal-csi-controller}
  ports:
    - {name: grpc, port: 6443, targetPort: 50051}
---
apiVersion: cbt.storage.k8s.io/v1beta1
kind: SnapshotMetadataService
metadata:
  name: csi.petal
spec:
  address: petal-csi-metadata.{{ .Release.Namespace }}:6443
  audience: csi.petal
  caCert: {{ required "snapshotMetadata.authority: give the certificate of the authority" .Values.snapshotMetadata.authority | b64enc }}
{{- end }}

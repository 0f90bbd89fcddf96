apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.petal
spec:
  attachRequired: true
  podInfoOnMount: false
  # The provisioner reports capacity by topology only. Without any, the scheduler would find none.
  storageCapacity: {{ not (empty .Values.sites) }}
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .name }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | quote }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ .default | quote }}
provisioner: csi.petal
allowVolumeExpansion: true
{{- with .parameters }}
parameters:
  {{- range $key, $value := . }}
  {{ $key | quote }}: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.snapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: petal
driver: csi.petal
deletionPolicy: Delete
{{- end }}

{{- if not .Values.nodes }}{{ fail "nodes: name the addresses at which nodes of petal serve their API" }}{{ end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: petal-csi-controller
  namespace: {{ .Release.Namespace }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: petal-csi-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: petal-csi-controller}
    spec:
      serviceAccountName: petal-csi-controller
      priorityClassName: system-cluster-critical
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {kubernetes.io/os: linux}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: petal-csi-controller}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: driver
          image: {{ include "petal.image" . }}
          args:
            - --socket=/csi/csi.sock
            - {{ join "," .Values.nodes | printf "--nodes=%s" | quote }}
            - --token-file=/etc/petal/token
            - --chap-file=/etc/petal-chap/secret
            - --prefix={{ .Values.prefix }}
            - --topology={{ not (empty .Values.sites) }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: token, mountPath: /etc/petal, readOnly: true}
            - {name: chap, mountPath: /etc/petal-chap, readOnly: true}
          {{- include "petal.confined" . | nindent 10 }}
        {{- $capacity := printf "--enable-capacity=%t" (not (empty .Values.sites)) }}
        {{- $sidecars := dict "provisioner" (list "--default-fstype=ext4" $capacity "--capacity-ownerref-level=2") "attacher" list "resizer" (list "--handle-volume-inuse-error=false") }}
        {{- if .Values.snapshots }}
        {{- /* With this gate the snapshotter does nothing until the resource definitions for groups exist. */}}
        {{- $apis := .Capabilities.APIVersions }}
        {{- $missing := and ($apis.Has "snapshot.storage.k8s.io/v1") (not ($apis.Has "groupsnapshot.storage.k8s.io/v1")) }}
        {{- $groups := and (ne (toString .Values.groupSnapshots) "false") (not $missing) }}
        {{- $_ := set $sidecars "snapshotter" (list (printf "--feature-gates=CSIVolumeGroupSnapshot=%t" $groups)) }}
        {{- end }}
        {{- range $name, $args := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=60s
            {{- range $args }}
            - {{ . }}
            {{- end }}
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
          {{- include "petal.confined" . | nindent 10 }}
        {{- end }}
        {{- if .Values.snapshotMetadata.tlsSecret }}
        - name: snapshot-metadata
          image: {{ .Values.sidecars.snapshotMetadata | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --port=50051
            - --tls-cert=/tls/tls.crt
            - --tls-key=/tls/tls.key
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: tls, mountPath: /tls, readOnly: true}
          {{- include "petal.confined" . | nindent 10 }}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: token, secret: {secretName: {{ .Values.tokenSecret | quote }}}}
        - {name: chap, secret: {secretName: {{ include "petal.chapSecret" . | quote }}}}
        {{- with .Values.snapshotMetadata.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}

{{- /* One DaemonSet for each site, so that the node service need not ask Kubernetes where it is. */ -}}
{{- range $site := .Values.sites | default (list "") }}
{{- $name := list "petal-csi-node" $site | compact | join "-" | lower | replace "_" "-" }}
{{- with $.Values }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: petal-csi-node, app.kubernetes.io/instance: {{ $name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: petal-csi-node, app.kubernetes.io/instance: {{ $name }}}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      imagePullSecrets: {{ toJson .imagePullSecrets }}
      nodeSelector:
        kubernetes.io/os: linux
        {{- if $site }}
        {{ .siteLabel }}: {{ quote $site }}
        {{- end }}
      tolerations:
        - operator: Exists
      hostNetwork: true # for the sockets of iscsid and multipathd
      hostPID: true # for the machine's root directory, as /proc/1/root
      hostIPC: true # for the semaphores with which the device mapper waits for udev
      terminationGracePeriodSeconds: 300 # lets a running mkfs finish
      containers:
        - name: driver
          image: {{ include "petal.image" $ }}
          args:
            - --socket=/csi/csi.sock
            - --state=/csi/volumes
            - --chap-file=/etc/petal-chap/secret
            - --host-root=/proc/1/root
            - --site={{ $site }}
            - --machine=$(MACHINE)
          env:
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          securityContext: {privileged: true}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: kubelet, mountPath: {{ .kubeletDir }}, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
            - {name: chap, mountPath: /etc/petal-chap, readOnly: true}
        - name: registrar
          image: {{ .sidecars.registrar | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=60s # with the default of 1 s, the registrar exits on a machine that is busy starting pods
            - --kubelet-registration-path={{ .kubeletDir }}/plugins/csi.petal/csi.sock
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: registration, mountPath: /registration}
          {{- include "petal.confined" . | nindent 10 }}
      volumes:
        - {name: plugin, hostPath: {path: {{ .kubeletDir }}/plugins/csi.petal, type: DirectoryOrCreate}}
        - {name: registration, hostPath: {path: {{ .kubeletDir }}/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: {{ .kubeletDir }}, type: Directory}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        - {name: chap, secret: {secretName: {{ include "petal.chapSecret" $ | quote }}}}
{{- end }}
{{- end }}

{{- $labels := include "dfs.labels" (list .Release.Name "mounter") }}
{{- $kubelet := include "dfs.kubeletDir" . }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-mounter
  namespace: {{ .Release.Namespace }}
spec:
  # All mounts on a node exit with this pod, so an upgrade leaves it alone; delete it when its node is drained.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "dfs.nodePod" . | nindent 6 }}
      # A mount needs to see the processes that use it, and must not depend on the pod network.
      hostPID: true
      hostNetwork: true
      terminationGracePeriodSeconds: {{ .Values.mounter.terminationGracePeriodSeconds }}
      containers:
        - name: mounter
          image: {{ .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [dfs-cli, csi, mounter, --socket=/csi/mounter.sock, --secret=/secret/client.toml, --state-dir=/state, --volumes-dir=/csi/volumes]
          resources: {{ toJson .Values.mounter.resources }}
          securityContext: {privileged: true, runAsUser: 0}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: state, mountPath: /state}
            - {name: kubelet, mountPath: {{ quote $kubelet }}, mountPropagation: Bidirectional}
      volumes:
        - {name: kubelet, hostPath: {path: {{ quote $kubelet }}, type: Directory}}
        - {name: plugin, hostPath: {path: {{ include "dfs.pluginDir" . | quote }}, type: DirectoryOrCreate}}
        - {name: state, emptyDir: {medium: Memory}}
        - {name: secret, secret: {secretName: dfs-csi-mounter, defaultMode: 256, optional: true}}

{{- $labels := include "dfs.labels" (list .Release.Name "node") }}
{{- $kubelet := include "dfs.kubeletDir" . }}
{{- $plugin := include "dfs.pluginDir" . }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "dfs.nodePod" . | nindent 6 }}
      containers:
        - name: node
          image: {{ .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [dfs-cli, csi, node, --socket=/csi/csi.sock, --mounter=/csi/mounter.sock, "--name=$(NODE)"]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{ toJson .Values.node.resources }}
          securityContext: {privileged: true, runAsUser: 0}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: kubelet, mountPath: {{ quote $kubelet }}, mountPropagation: Bidirectional}
        - name: registrar
          image: {{ .Values.sidecars.registrar | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          args: [--csi-address=/csi/csi.sock, "--kubelet-registration-path={{ $plugin }}/csi.sock"]
          # With SELinux, only a privileged container can use another container's socket.
          securityContext: {privileged: true, runAsUser: 0}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - {name: kubelet, hostPath: {path: {{ quote $kubelet }}, type: Directory}}
        - {name: plugin, hostPath: {path: {{ quote $plugin }}, type: DirectoryOrCreate}}
        - {name: registration, hostPath: {path: "{{ $kubelet }}/plugins_registry", type: Directory}}

{{- $labels := include "dfs.labels" (list .Release.Name "controller") }}
{{- $sidecars := list "provisioner" "resizer" }}
{{- if include "dfs.hasSnapshots" . }}{{ $sidecars = append $sidecars "snapshotter" }}{{ end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ .Release.Namespace }}
spec:
  # No mount depends on the controller, so one is enough.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      priorityClassName: {{ quote .Values.controller.priorityClassName }}
      # Resolve the storage cluster's host names in the same way as the nodes and mounters.
      dnsPolicy: Default
      {{- if .Values.controller.hostNetwork }}
      hostNetwork: true
      {{- end }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.controller.nodeSelector }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: controller
          image: {{ .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          command: [dfs-cli, csi, controller, --socket=/csi/csi.sock, --secret=/secret/client.toml, --state-dir=/state/private]
          workingDir: /
          resources: {{ toJson .Values.controller.resources }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: state, mountPath: /state}
        {{- range $sidecars }}
        - name: {{ . }}
          image: {{ index $.Values.sidecars . | quote }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=60s
            - --retry-interval-max=30s
            {{- if eq . "resizer" }}
            - --handle-volume-inuse-error=false
            {{- end }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: state, emptyDir: {medium: Memory}}
        # Without the Secret the pod still starts, and each claim says what is missing.
        - {name: secret, secret: {secretName: dfs-csi-controller, defaultMode: 288, optional: true}}

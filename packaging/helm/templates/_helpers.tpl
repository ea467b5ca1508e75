{{- define "dfs.labels" -}}
app.kubernetes.io/name: dfs
app.kubernetes.io/instance: {{ index . 0 }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "dfs.hasSnapshots" -}}
{{- $wanted := toString .Values.snapshots }}
{{- if or (eq $wanted "true") (and (eq $wanted "auto") (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1")) }}true{{ end }}
{{- end }}

{{- define "dfs.kubeletDir" -}}
{{ clean .Values.kubeletDir }}
{{- end }}

{{- define "dfs.pluginDir" -}}
{{ include "dfs.kubeletDir" . }}/plugins/dfs.csi
{{- end }}

{{- define "dfs.nodePod" -}}
priorityClassName: {{ quote .Values.node.priorityClassName }}
automountServiceAccountToken: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.node.nodeSelector }}
tolerations: {{ toJson .Values.node.tolerations }}
{{- end }}

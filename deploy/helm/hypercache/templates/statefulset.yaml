{{- $name := include "hypercache.name" . -}}
{{- $rbac := not (empty (include "hypercache.rbac" .)) -}}
{{- $tls := (.Values.tls).existingSecret -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "hypercache.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No pod is ready without a quorum, so none may wait for the one before it.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      {{- include "hypercache.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "hypercache.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # Secrets are read at the start, so pods must restart when they change.
        checksum/auth: {{ list .Release.Namespace $name .Values.auth | toJson | sha256sum | trunc 8 | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- with .Values.serviceAccountName | default (ternary $name "" $rbac) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: {{ $rbac }}
      # A service named hypercache would set HYPERCACHE_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "affinity" "tolerations" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- $keys := list "kubernetes.io/hostname" }}
        {{- if eq .Values.zones.from "zone" }}{{ $keys = append $keys "topology.kubernetes.io/zone" }}{{ end }}
        {{- range $keys }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: {{ $.Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels:
              {{- include "hypercache.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: hypercache
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - server
            - --dir=/data
            - --join={{ $name }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:7946
            {{- if and .Values.persistence.enabled (not (hasKey .Values.config "appendonly")) }}
            - --appendonly=yes
            {{- end }}
            {{- include "hypercache.flags" . | trim | nindent 12 }}
          env:
            - name: HYPERCACHE_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: HYPERCACHE_ADVERTISE_ADDRESS
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            {{- with get (dict "node" "spec.nodeName" "zone" "metadata.labels['topology.kubernetes.io/zone']") .Values.zones.from }}
            - name: HYPERCACHE_ZONE
              valueFrom:
                fieldRef: {fieldPath: {{ quote . }}}
            {{- end }}
            - name: HYPERCACHE_BOOTSTRAP_EXPECT
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: bootstrap-expect}
            - name: HYPERCACHE_REQUIREPASS_FILE
              value: /etc/hypercache/secrets/password
            - name: HYPERCACHE_CLUSTER_SECRET_FILE
              value: /etc/hypercache/secrets/cluster-secret
            {{- if ternary .Values.auth.clusterSecretAlso .Values.auth.existingSecretHasAlso (empty .Values.auth.existingSecret) }}
            - name: HYPERCACHE_CLUSTER_SECRET_ALSO_FILE
              value: /etc/hypercache/secrets/cluster-secret-also
            {{- end }}
            {{- with $backup := .Values.backup }}
            {{- if .schedule }}
            - {name: HYPERCACHE_BACKUP_SCHEDULE, value: {{ quote .schedule }}}
            - {name: HYPERCACHE_BACKUP_LOCATION, value: {{ required "backup.schedule needs backup.location" .location | quote }}}
            - {name: HYPERCACHE_BACKUP_KEEP, value: {{ int .keep | quote }}}
            {{- if hasPrefix "s3://" .location }}
            - {name: HYPERCACHE_BACKUP_S3_ENDPOINT, value: {{ quote .s3Endpoint }}}
            - {name: HYPERCACHE_BACKUP_S3_REGION, value: {{ quote .s3Region }}}
            {{- if .s3VirtualHosted }}
            - {name: HYPERCACHE_BACKUP_S3_VIRTUAL_HOSTED, value: "yes"}
            {{- end }}
            {{- with .s3KmsKeyId }}
            - {name: HYPERCACHE_BACKUP_S3_KMS_KEY_ID, value: {{ quote . }}}
            {{- end }}
            {{- if not (dig "s3Checksums" true .) }}
            - {name: HYPERCACHE_BACKUP_S3_CHECKSUMS, value: "no"}
            {{- end }}
            {{- if ne (.s3Credentials | default "keys") "keys" }}
            - {name: HYPERCACHE_BACKUP_S3_CREDENTIALS, value: {{ quote .s3Credentials }}}
            {{- else }}
            {{- range list "access" "secret" }}
            - name: HYPERCACHE_BACKUP_S3_{{ upper . }}_KEY
              valueFrom:
                secretKeyRef: {name: {{ required "S3 needs backup.s3Secret, or a role in backup.s3Credentials" $backup.s3Secret | quote }}, key: {{ . }}-key}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: resp, containerPort: 6379}
            - {name: http, containerPort: 8080}
            {{- if $tls }}
            - {name: https, containerPort: 8443}
            {{- end }}
            - {name: gossip, containerPort: 7946, protocol: UDP}
          # /livez answers while data is loaded and without a quorum, so there is no startup probe.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election can make all pods unready for a moment. The threshold keeps them in the service.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 5
          lifecycle:
            preStop:
              exec:
                command:
                  - /usr/bin/hypercache
                  - cluster
                  - leave
                  - --delay={{ ternary (int .Values.preStopDelaySeconds) 5 (hasKey .Values "preStopDelaySeconds") }}
                  - --if-scaled-down=/etc/hypercache/size/replicas
                  {{- if $rbac }}
                  - --stateful-set={{ $name }}
                  {{- end }}
                  {{- range include "hypercache.clientFlags" . | fromYamlArray }}
                  - {{ quote . }}
                  {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/hypercache/secrets, readOnly: true}
            - {name: size, mountPath: /etc/hypercache/size, readOnly: true}
            {{- if $tls }}
            - {name: certificates, mountPath: /etc/hypercache/tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: secrets
          secret:
            secretName: {{ include "hypercache.secretName" . | quote }}
        {{- if $tls }}
        - name: certificates
          secret:
            secretName: {{ quote $tls }}
        {{- end }}
        - name: size
          configMap:
            name: {{ $name }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
  {{- end }}

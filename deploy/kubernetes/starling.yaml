# Runs an agent on each node of a Kubernetes cluster: kubectl apply -f starling.yaml
# docs/guides/kubernetes.md explains it, and how to change settings.
apiVersion: v1
kind: Namespace
metadata:
  name: starling
  labels:
    # The agent needs the node's network, processes and directories, which a restricted Pod cannot use.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: starling
  namespace: starling
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: starling
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [list, watch] }
  # Clears the condition NetworkUnavailable.
  - { apiGroups: [""], resources: [nodes/status], verbs: [patch] }
  # For network policy.
  - { apiGroups: [""], resources: [pods, namespaces], verbs: [list, watch] }
  - { apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch] }
  # In kube-system, these name the Pod network.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kubeadm-config, kube-proxy]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: starling
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: starling }
subjects: [{ kind: ServiceAccount, name: starling, namespace: starling }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: starling
  namespace: starling
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [starling-cluster]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: starling
  namespace: starling
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: starling }
subjects: [{ kind: ServiceAccount, name: starling, namespace: starling }]
---
# The first agent writes the key and the pool here, once.
apiVersion: v1
kind: Secret
metadata:
  name: starling-cluster
  namespace: starling
---
# Your own settings belong in a ConfigMap named starling, which this file never changes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: starling-defaults
  namespace: starling
data:
  STARLING_KUBERNETES: "true"
  # Outside the cluster, Pods appear with their node's address.
  STARLING_MASQUERADE: "true"
  STARLING_OPEN_FORWARD: "true"
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: starling
  namespace: starling
  labels: &labels
    app.kubernetes.io/name: starling
spec:
  selector:
    matchLabels: *labels
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # The routes stay, so no packet is lost. New Pods on these nodes wait for a few seconds.
      maxUnavailable: 10%
  template:
    metadata:
      labels: *labels
      annotations:
        kubectl.kubernetes.io/default-container: starling
    spec:
      hostNetwork: true
      hostPID: true
      serviceAccountName: starling
      nodeSelector:
        kubernetes.io/os: linux
      enableServiceLinks: false
      dnsPolicy: Default
      priorityClassName: system-node-critical
      # A node is not ready before it has a network, and keeps its routes whatever else is wrong.
      tolerations:
        - operator: Exists
          effect: NoSchedule
        - operator: Exists
          effect: NoExecute
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # Installs only the plugin. With a network configuration, the node would become ready before the agent is.
        - name: cni-plugin
          image: &image starling:0.6.0
          args: [cni, install, --plugin-only, --bin-dir, /opt/cni/bin]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # On some nodes, such as those of kubespray, root does not own the CNI directories.
              add: [DAC_OVERRIDE]
          volumeMounts:
            - name: cni-bin
              mountPath: /opt/cni/bin
      containers:
        - name: starling
          image: *image
          args: [agent]
          envFrom:
            - configMapRef:
                name: starling-defaults
            - configMapRef:
                name: starling
                optional: true
          env:
            - name: STARLING_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            # A key of your own, if you have one.
            - name: STARLING_CLUSTER_KEY
              valueFrom:
                secretKeyRef:
                  name: starling
                  key: clusterKey
                  optional: true
            - name: STARLING_CNI_CONF_DIR
              value: /etc/cni/net.d
            - name: STARLING_CNI_BIN_DIR
              value: /opt/cni/bin
            # The probes use this address. docs/guides/monitoring.md explains how to let Prometheus in.
            - name: STARLING_METRICS_LISTEN
              value: 127.0.0.1:7872
          # The Pod is ready once its node has had a subnet and routes. There is no readiness probe, because a failure of other
          # nodes must not stop a rollout.
          startupProbe:
            httpGet:
              # The Pod shares the node's network.
              host: 127.0.0.1
              port: 7872
              path: /readyz
            periodSeconds: 2
            timeoutSeconds: 5
            # After ten minutes the agent restarts, which changes no route.
            failureThreshold: 300
          # An agent is alive while its event loop runs, whatever else is wrong.
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              port: 7872
              path: /healthz
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              # Enough for thousands of nodes.
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # iptables needs NET_RAW for ipsets. Its legacy variant always does, and also needs the lock below.
              add: [NET_ADMIN, NET_RAW, SYS_PTRACE, DAC_OVERRIDE]
          volumeMounts:
            - name: state
              mountPath: /var/lib/starling
            - name: run
              mountPath: /run/starling
            - name: netns
              mountPath: /run/netns
              readOnly: true
              # The agent then also sees namespaces that are created later.
              mountPropagation: HostToContainer
            - name: cni-bin
              mountPath: /opt/cni/bin
            - name: cni-conf
              mountPath: /etc/cni/net.d
            - name: xtables-lock
              mountPath: /run/xtables.lock
      volumes:
        - name: state
          hostPath:
            path: /var/lib/starling
            type: DirectoryOrCreate
        - name: run
          hostPath:
            path: /run/starling
            type: DirectoryOrCreate
        - name: netns
          hostPath:
            path: /run/netns
            type: DirectoryOrCreate
        - name: cni-bin
          hostPath:
            path: /opt/cni/bin
            type: DirectoryOrCreate
        - name: cni-conf
          hostPath:
            path: /etc/cni/net.d
            type: DirectoryOrCreate
        - name: xtables-lock
          hostPath:
            path: /run/xtables.lock
            type: FileOrCreate

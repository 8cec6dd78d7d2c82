# kubectl create secret generic chat --from-literal=NINES_CLUSTERSETTINGS_ENCRYPTIONKEYS="$(chat keygen)" --from-literal=NINES_SERVICESETTINGS_ADMINTOKEN="$(chat keygen)" --from-literal=NINES_SQLSETTINGS_DATASOURCE=postgres://…
# kubectl apply -f kubernetes.yaml
# The pods meet the "restricted" Pod Security level. An API server admits this file in the tests; no pod has been run.
# Sign in to the console at /admin/ha/ with NINES_SERVICESETTINGS_ADMINTOKEN.
# Prometheus must send it as a bearer token; see prometheus.yaml.
# An Ingress in front of the Service "chat" must add X-Forwarded-For. If it does
# not pass Host with its port, set NINES_SERVICESETTINGS_SITEURL to the public URL. It must also see the
# visitors' own addresses, which can take externalTrafficPolicy: Local on its Service.
apiVersion: v1
kind: Service
metadata: {name: chat-gossip, labels: {app: chat}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # servers must find each other before they are ready
  selector: {app: chat}
  ports:
    - {name: gossip-tcp, port: 8074, protocol: TCP}
    - {name: gossip-udp, port: 8074, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata: {name: chat, labels: {app: chat}}
spec:
  selector: {app: chat}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: chat}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: chat}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: chat-files}
spec:
  accessModes: [ReadWriteMany] # every server must see the same files
  resources: {requests: {storage: 50Gi}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: chat}
spec:
  serviceName: chat-gossip
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 5
  selector: {matchLabels: {app: chat}}
  template:
    metadata:
      labels: {app: chat}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8065", prometheus.io/path: /metrics}
    spec:
      terminationGracePeriodSeconds: 45 # more than the 30 s in which a server hands over
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      automountServiceAccountToken: false # servers find each other through the database
      enableServiceLinks: false
      topologySpreadConstraints: # remove the first one if your nodes have no zone label
        - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: chat}}}
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: chat}}}
      containers:
        - name: chat
          image: registry.example.com/chat:1.0.0
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          ports:
            - {name: http, containerPort: 8065}
            - {name: gossip-tcp, containerPort: 8074, protocol: TCP}
            - {name: gossip-udp, containerPort: 8074, protocol: UDP}
          env:
            - {name: NINES_CLUSTERSETTINGS_ENABLE, value: "true"}
            - {name: NINES_CLUSTERSETTINGS_CLUSTERNAME, value: production}
            - {name: NINES_CLUSTERSETTINGS_NODENAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NINES_CLUSTERSETTINGS_ADVERTISEADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # Kubernetes 1.35 copies this label from the node to the pod. Without it the zone is empty.
            - {name: NINES_CLUSTERSETTINGS_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            # The networks that pods usually have. Narrow this to that of your Ingress controller or load balancer:
            # other pods, and visitors from these networks whose X-Forwarded-For it passes on, can claim any address.
            - {name: NINES_SERVICESETTINGS_TRUSTEDPROXIES, value: "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 fc00::/7"}
            - {name: NINES_SQLSETTINGS_DRIVERNAME, value: postgres}
            - {name: NINES_SQLSETTINGS_MAXOPENCONNS, value: "20"} # by default, PostgreSQL allows 100 for all pods
            - {name: NINES_FILESETTINGS_DIRECTORY, value: /files}
          envFrom: [{secretRef: {name: chat}}]
          # Keep these two on /livez, which answers throughout a migration, however long that takes.
          startupProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 2, failureThreshold: 150}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, failureThreshold: 1, timeoutSeconds: 2}
          volumeMounts: [{name: files, mountPath: /files}, {name: tmp, mountPath: /tmp}]
          resources: {requests: {cpu: 500m, memory: 256Mi}, limits: {memory: 1Gi}}
      volumes:
        - name: files
          persistentVolumeClaim: {claimName: chat-files}
        - name: tmp # holds this server's copy of the extensions
          emptyDir: {}

# Written by tools/deploy.ts. docs/install.md says what to adapt.
apiVersion: v1
kind: Service
metadata:
  name: drover-control
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: drover
    app.kubernetes.io/component: control
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drover-control
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: control
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drover-control
spec:
  serviceName: drover-control
  replicas: 3
  ordinals:
    start: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: control
  template:
    metadata:
      labels:
        app.kubernetes.io/name: drover
        app.kubernetes.io/component: control
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: drover
              app.kubernetes.io/component: control
      containers:
        - name: control
          image: drover:0.1.0
          args:
            - control
            - serve
            - --control-id
            - $(POD_INDEX)
            - --control-datadir
            - /data/own
            - --control-initial-cluster
            - 1=drover-control-1.drover-control:8670,2=drover-control-2.drover-control:8670,3=drover-control-3.drover-control:8670
            - --control-listen
            - 0.0.0.0:8670
            - --control-host
            - 0.0.0.0
            - --control-port
            - "8680"
          envFrom:
            - secretRef:
                name: drover
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          startupProbe:
            httpGet:
              path: /live
              port: 8680
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /live
              port: 8680
            periodSeconds: 2
            failureThreshold: 30
          readinessProbe:
            httpGet:
              path: /ready
              port: 8680
            periodSeconds: 2
            failureThreshold: 2
          resources:
            requests:
              memory: 256Mi
            limits:
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 1Gi
---
apiVersion: v1
kind: Service
metadata:
  name: drover-master
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: drover
    app.kubernetes.io/component: master
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drover-master
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: master
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drover-master
spec:
  serviceName: drover-master
  replicas: 2
  ordinals:
    start: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: master
  template:
    metadata:
      labels:
        app.kubernetes.io/name: drover
        app.kubernetes.io/component: master
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: drover
              app.kubernetes.io/component: master
      containers:
        - name: master
          image: drover:0.1.0
          args:
            - master
            - --id
            - $(POD_NAME)
            - --host
            - 0.0.0.0
            - --gossip-listen
            - $(POD_IP):8600
            - --join
            - drover-master-1.drover-master:8600,drover-master-2.drover-master:8600,drover-gateway-1.drover-gateway:8600
            - --client
            - ws://geth-$(POD_INDEX):8546
            - --feed
            - $(FEED)
            - --datadir
            - /data/own
            - --port
            - "8640"
            - --link
            - $(POD_IP):8641
          envFrom:
            - secretRef:
                name: drover
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          startupProbe:
            httpGet:
              path: /live
              port: 8640
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /live
              port: 8640
            periodSeconds: 2
            failureThreshold: 30
          readinessProbe:
            httpGet:
              path: /ready
              port: 8640
            periodSeconds: 2
            failureThreshold: 2
          resources:
            requests:
              memory: 1Gi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  name: drover-replica
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: drover
    app.kubernetes.io/component: replica
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drover-replica
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: replica
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drover-replica
spec:
  serviceName: drover-replica
  replicas: 2
  ordinals:
    start: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: replica
  template:
    metadata:
      labels:
        app.kubernetes.io/name: drover
        app.kubernetes.io/component: replica
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: drover
              app.kubernetes.io/component: replica
      containers:
        - name: replica
          image: drover:0.1.0
          args:
            - replica
            - --id
            - $(POD_NAME)
            - --host
            - 0.0.0.0
            - --gossip-listen
            - $(POD_IP):8600
            - --join
            - drover-master-1.drover-master:8600,drover-master-2.drover-master:8600,drover-gateway-1.drover-gateway:8600
            - --datadir
            - /data/own
            - --port
            - "8555"
            - --link
            - $(POD_IP):8556
            - --rpc-threads
            - "2"
          envFrom:
            - secretRef:
                name: drover
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          startupProbe:
            httpGet:
              path: /live
              port: 8555
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /live
              port: 8555
            periodSeconds: 2
            failureThreshold: 30
          readinessProbe:
            httpGet:
              path: /ready
              port: 8555
            periodSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                command:
                  - node
                  - /opt/drover/bin/drover.mjs
                  - drain
                  - --datadir
                  - /data/own
          resources:
            requests:
              memory: 4Gi
            limits:
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 200Gi
---
apiVersion: v1
kind: Service
metadata:
  name: drover-gateway
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: drover
    app.kubernetes.io/component: gateway
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drover-gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: gateway
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drover-gateway
spec:
  serviceName: drover-gateway
  replicas: 3
  ordinals:
    start: 1
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: drover
      app.kubernetes.io/component: gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: drover
        app.kubernetes.io/component: gateway
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: drover
              app.kubernetes.io/component: gateway
      containers:
        - name: gateway
          image: drover:0.1.0
          args:
            - gateway
            - --id
            - $(POD_NAME)
            - --host
            - 0.0.0.0
            - --gossip-listen
            - $(POD_IP):8600
            - --join
            - drover-master-1.drover-master:8600,drover-master-2.drover-master:8600,drover-gateway-1.drover-gateway:8600
            - --port
            - "8545"
            - --admin-host
            - 0.0.0.0
            - --admin-port
            - "8547"
            - --group-listen
            - $(POD_IP):8610
            - --control
            - drover-control-1.drover-control:8670,drover-control-2.drover-control:8670,drover-control-3.drover-control:8670
            - --control-cache-dir
            - /data/own
          envFrom:
            - secretRef:
                name: drover
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          startupProbe:
            httpGet:
              path: /live
              port: 8545
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /live
              port: 8545
            periodSeconds: 2
            failureThreshold: 30
          readinessProbe:
            httpGet:
              path: /ready
              port: 8545
            periodSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          resources:
            requests:
              memory: 512Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
        - name: data
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: drover
spec:
  selector:
    app.kubernetes.io/name: drover
    app.kubernetes.io/component: gateway
  ports:
    - name: rpc
      port: 8545

# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: kvorum
spec:
  selector:
    app.kubernetes.io/name: kvorum
  ports:
    - {name: client, port: 6379, targetPort: client}
---
# Gives each pod a name that stays when its IP address changes.
apiVersion: v1
kind: Service
metadata:
  name: kvorum-nodes
spec:
  clusterIP: None
  # Nodes must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvorum
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: peer, port: 16379, targetPort: peer}
    - {name: http, port: 7379, targetPort: http}

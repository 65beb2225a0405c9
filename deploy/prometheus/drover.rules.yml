# Written by tools/deploy.ts. Each alert says what the page of drover dashboard says.
groups:
  - name: drover
    rules:
      - alert: DroverGatewayGone
        expr: up{job="drover-gateway"} == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The gateway is gone
          description: Users get no answer from it. The replicas still answer at their own addresses. Start it again. It needs no data for that.
      - alert: DroverNoBlockYet
        expr: up{job="drover-gateway"} == 1 unless on (instance) drover_gateway_head_block
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Waiting for the first block
          description: Requests are answered as soon as one replica has it.
      - alert: DroverNoReplica
        expr: drover_gateway_routable_replicas == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: No replica can answer
          description: "Users wait, then get an error. Look at the first replica’s log: what stops one often stops all."
      - alert: DroverMastersDiffer
        expr: max by (cluster) (drover_replica_condition{code="feed/disputed"}) == 1
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: Two masters differ about a block
          description: 'The head stays at {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}, whose state may be wrong. The masters’ logs name both, and a key. Ask a client that you trust for that key. Then shut the wrong master out: drover fence MASTER --from BLOCK.'
      - alert: DroverClientGone
        expr: min by (cluster) (drover_master_condition{code="master/client-away"}) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The execution client is gone
          description: 'Users can read up to {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}. No new block comes. Transactions are refused. Beside a running node: Transactions are refused, and so are reads that only the client can answer. Start the client again. The masters go on by themselves.'
      - alert: DroverChainStill
        expr: max by (cluster) (drover_replica_condition{code="chain/stalled"}) == 1 unless on (cluster) min by (cluster) (drover_master_condition{code="master/client-away"}) == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: The chain stands still
          description: 'Users can read up to {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}. Drover works: the client has no newer block. Look at the execution client and at the consensus client beside it.'
      - alert: DroverFeedStill
        expr: up{job="drover-feed-host"} == 0 or min by (cluster) (drover_master_condition{code="feed/away"}) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The feed stands still
          description: 'Users can read up to {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}, which grows old. A running master still takes transactions. Beside a running node: State that no replica has can be read until the client is 128 blocks ahead. Look at the feed host or the brokers: they may be gone, or their disk is full.'
      - alert: DroverNoMaster
        expr: max by (cluster) (up{job="drover-master"}) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: All masters are gone
          description: 'Users can read up to {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}, which grows old. Transactions are refused. Beside a running node: Transactions are refused, and so are reads that only the client can answer. Start one master: it goes on where the feed ends.'
      - alert: DroverMastersRefuse
        expr: max by (cluster) (drover_master_client_head_block) > max by (cluster) (drover_master_head_block) and on (cluster) sum by (cluster) (increase(drover_master_published_frames_total[1m])) == 0 and on (cluster) max by (cluster) (drover_master_condition{code="feed/away"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The masters take no new block
          description: 'Users can read up to {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}, which grows old. Transactions still reach the client. Beside a running node: State that no replica has can be read until the client is 128 blocks ahead. A block may not equal its header, or the feed is slow: the masters’ logs name it.'
      - alert: DroverMastersCatchUp
        expr: max by (cluster) (drover_master_client_head_block) - max by (cluster) (drover_master_head_block) > 3 and on (cluster) sum by (cluster) (increase(drover_master_published_frames_total[1m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The masters catch up
          description: 'Users see {{ with printf "max(drover_gateway_head_block{cluster=%q})" $labels.cluster | query }}block {{ . | first | value | printf "%.0f" }}{{ else }}the newest block that replicas have{{ end }}, and the client is {{ $value }} blocks ahead. Beside a running node: State that no replica has can be read until the client is 128 blocks ahead. Wait. If the distance grows, the machine of the masters is too slow.'
      - alert: DroverReplicaGone
        expr: up{job="drover-replica"} == 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is gone"
          description: 'Replicas that answer: {{ with printf "max(drover_gateway_routable_replicas{cluster=%q})" $labels.cluster | query }}{{ . | first | value | printf "%.0f" }}{{ else }}none{{ end }}. Start it again: it goes on at the block it had.'
      - alert: DroverReplicaCatchesUp
        expr: max by (cluster, instance) (drover_replica_condition{code=~"replica/catching-up|replica/behind"}) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} catches up"
          description: 'Replicas that answer: {{ with printf "max(drover_gateway_routable_replicas{cluster=%q})" $labels.cluster | query }}{{ . | first | value | printf "%.0f" }}{{ else }}none{{ end }}. Wait. If the distance grows, the disk or the processor is too slow.'
      - alert: DroverOneMasterGone
        expr: up{job="drover-master"} == 0 and on (cluster) max by (cluster) (up{job="drover-master"}) == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is gone"
          description: Another master takes new blocks. Start it again before the other one fails.
      - alert: DroverReplicaBadFrame
        expr: drover_replica_condition{code="replica/bad-frame"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: applying has stopped below a bad frame"
          description: Read the reason in the log; fence the master of the frame, or with a corrected release remove the folder of the store.
      - alert: DroverStoreDiskLow
        expr: drover_replica_condition{code="store/disk-low"} == 1 or drover_master_condition{code="store/disk-low"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the disk is full: no block is written until there is room"
          description: "Make room: it goes on by itself."
      - alert: DroverCopyStalled
        expr: drover_replica_condition{code="copy/stalled"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the copy of the state does not go on: the execution client answers for what is missing"
          description: The log of the replica has the reason; it tries again by itself.
      - alert: DroverFeedAway
        expr: drover_replica_condition{code="feed/away"} == 1 or drover_master_condition{code="feed/away"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the feed cannot be reached or refuses: it is tried again until it answers"
          description: The log has the reason; look at the feed host or the brokers, and at the network between.
      - alert: DroverFeedSilent
        expr: drover_replica_condition{code="feed/silent"} == 1 or drover_master_condition{code="feed/silent"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the feed is silent: no record of any master comes"
          description: Look at the masters, and at the feed host or the brokers.
      - alert: DroverFeedStale
        expr: drover_replica_condition{code="feed/stale"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the feed has been silent for longer than --stale-after: this replica leaves until it hears it again"
          description: Look at the masters, and at the feed host or the brokers.
      - alert: DroverFeedShort
        expr: drover_replica_condition{code="feed/short"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the feed covers this store for a short time only: stopped for longer it is lost"
          description: Do not stop this replica for long, and let the feed keep more.
      - alert: DroverFeedUnagreed
        expr: drover_master_condition{code="feed/unagreed"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: too few masters confirm new blocks: the head waits for as many clients as --master-quorum requires"
          description: Look at the other masters and their clients; masters with the same --client-id count once.
      - alert: DroverMemoryShort
        expr: drover_memory_short == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: memory is short: new requests are refused until there is more"
          description: Give the process more memory, or add replicas.
      - alert: DroverGatewayHeadHeld
        expr: drover_gateway_condition{code="gateway/head-held"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the served head stands still though a later one is there"
          description: "Compare the releases and options of the replicas: the log of the gateway has the reason."
      - alert: DroverGatewayFeedMissing
        expr: drover_gateway_condition{code="gateway/feed-missing"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the linked replicas do not have the head that the gateways serve"
          description: Give all gateways the same replicas. If that feed is gone for good, run drover switch --force.
      - alert: DroverGatewayNoGrant
        expr: drover_gateway_condition{code="gateway/no-grant"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the gateway gets no read grant, so it cannot share the head of the others"
          description: Check the quorum of the control store, and that each gateway reaches the --group-listen of the others.
      - alert: DroverMaintenanceLong
        expr: drover_master_condition{code="maintenance/long"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: maintenance of an execution client goes on for longer than was said"
          description: Drover maintain --status shows whose it is.
      - alert: DroverMasterClientAway
        expr: drover_master_condition{code="master/client-away"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the execution client does not answer"
          description: Look at the execution client, and at --client.
      - alert: DroverMasterClientBehind
        expr: drover_master_condition{code="master/client-behind"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the execution client is behind the cluster's head"
          description: Look at its consensus client and its peers; --engine and --peer-clients help it.
      - alert: DroverForkAhead
        expr: drover_replica_condition{code="fork/ahead"} == 1 or drover_master_condition{code="fork/ahead"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the chain has scheduled a fork that this release does not know"
          description: Upgrade drover before the fork, replicas first; drover status has its name and date.
      - alert: DroverForkStopped
        expr: drover_replica_condition{code="fork/stopped"} == 1 or drover_master_condition{code="fork/stopped"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: a master has stopped before a fork that its release does not know: the last block before it is served"
          description: Upgrade drover, replicas first; stores and feed are kept.
      - alert: DroverForkPassed
        expr: drover_replica_condition{code="fork/passed"} == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the head is past a fork that this release does not know: execution clients answer calls, fees, transactions and receipts"
          description: Upgrade this replica; its store is kept.
      - alert: DroverClientStateChanged
        expr: drover_gateway_condition{code="client/state-changed"} == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: a client for development has changed its state without a block: it answers the reads that differ"
          description: "Nothing: replicas learn the new state with the next block that changes it."
      - alert: DroverUsersBehind
        expr: max by (cluster) (drover_master_client_head_block) - on (cluster) max by (cluster) (drover_gateway_head_block) > 10
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Users are {{ $value }} blocks behind the execution client
          description: Another alert may say why. Else look at the logs of the gateway and of the replicas.
      - alert: DroverLastReplica
        expr: drover_gateway_routable_replicas == 1 and on (cluster) count by (cluster) (up{job="drover-replica"}) > 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: One replica is left
          description: If it fails, users get no answer. drover status shows the others.
      - alert: DroverRequestsFail
        expr: sum by (cluster) (increase(drover_gateway_requests_total{outcome!="answered"}[5m])) > 0
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: Requests fail
          description: Users got an error in place of an answer. Add replicas, or see which other alert is on.
      - alert: DroverWrongHead
        expr: increase(drover_gateway_distrusts_total[10m]) > 0
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: A replica or master names a wrong head
          description: The gateway does not ask it. Its name stands in the gateway’s log (gateway/wrong-replica).
      - alert: DroverBlockRefused
        expr: increase(drover_master_refused_blocks_total[10m]) > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses a block"
          description: The block does not equal its header. The master’s log names the block and the field.
      - alert: DroverMaintenanceAlone
        expr: increase(drover_master_maintenance_alarms_total{reason="alone"}[1h]) > 0
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: Too few execution clients serve while one is under maintenance
          description: Start the others, or end the maintenance. drover maintain --status shows whose it is.

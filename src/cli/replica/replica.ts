/** `drover replica`: runs a replica, which serves JSON-RPC from the feed. */
import { genesisLimits } from '#ethereum/chain/fork/limits.ts'
import { subscriptionLimits } from '#ethereum/rpc/subscriptions/limits.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import { kafkaLimits } from '#cluster/feed/kafka/limits.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import { webSocketLimits } from '#base/io/node/web-socket/limits.ts'
import { budgetLimits } from '#base/io/memory-budget.ts'
import { memoryLimits } from '#base/io/memory-guard.ts'
import { traceLimits } from '#base/telemetry/tracing/tracer.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { syncLimits } from '#replica/sync/limits.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { threadLimits } from '#service/serving/limits.ts'
import { defineCommand } from '#cli/command.ts'
import { replicaCommandOptions } from '#service/options/roles/replica.ts'
import { runReplica } from '#service/replica/replica.ts'

export const replicaCommand = defineCommand({
  name: 'replica',
  description:
    'Applies the feed to a local store and serves JSON-RPC from it. With --join, the replica discovers the feed and the masters, and gateways discover the replica.',
  examples: [
    'drover replica --id r1 --join 127.0.0.1:8650 --datadir ./r1 --state sync',
    'drover replica --id r2 --feed 127.0.0.1:8650 --genesis genesis.json \\\n    --datadir ./r2 --port 8565 --listen 127.0.0.1:8566',
  ],
  featured: [
    'id',
    'join',
    'feed',
    'listen',
    'advertise',
    'secret-file',
    'datadir',
    'state-history',
    'block-history',
    'snapshots',
    'state',
    'host',
    'port',
    'rpc-threads',
  ],
  options: replicaCommandOptions,
  limits: {
    ...kafkaLimits,
    ...httpLimits,
    ...budgetLimits,
    ...webSocketLimits,
    ...rpcLimits,
    ...syncLimits,
    ...replicaRpcLimits,
    ...gossipLimits,
    ...subscriptionLimits,
    ...storeLimits,
    ...genesisLimits,
    ...memoryLimits,
    ...traceLimits,
    ...threadLimits,
  },
  run: runReplica,
})

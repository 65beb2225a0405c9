/** `drover gateway`: runs a gateway, the JSON-RPC load balancer in front of the replicas. */
import { httpLimits } from '#base/io/node/http/limits.ts'
import { webSocketLimits } from '#base/io/node/web-socket/limits.ts'
import { budgetLimits } from '#base/io/memory-budget.ts'
import { memoryLimits } from '#base/io/memory-guard.ts'
import { traceLimits } from '#base/telemetry/tracing/tracer.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import { routingLimits } from '#gateway/routing/limits.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { embeddedMemberOptions } from '#cluster/control/server/options.ts'
import { openScope } from '#base/lib/scope.ts'
import { controlOptions } from '#service/options/roles/control.ts'
import { commandOptions } from '#service/options/roles/gateway.ts'
import { processLimits } from '#service/gateway/processes/limits.ts'
import { defineCommand } from '#cli/command.ts'
import { runGateway } from '#service/gateway/gateway.ts'

export const gatewayCommand = defineCommand({
  name: 'gateway',
  description:
    'Balances requests over the replicas that have the served head, and forwards to masters what only a node can serve. Gateways with the same control store share one head (docs/concepts/guarantees.md#one-head). The limits on gas, batches and log ranges are options of the replicas, and gateways adopt them.',
  examples: [
    'drover gateway --join 127.0.0.1:8650',
    'drover gateway --replicas 127.0.0.1:8556 --masters 127.0.0.1:8641',
    'drover gateway --join 127.0.0.1:8650 --processes 4',
    'drover gateway --join 127.0.0.1:8650 --control 127.0.0.1:8670',
    "drover gateway --join 127.0.0.1:8650 \\\n    --forward-methods jsTracers --deny-methods 'txpool_*'",
  ],
  featured: [
    'join',
    'listen',
    'replicas',
    'masters',
    'secret-file',
    'host',
    'port',
    'processes',
    'https-cert',
    'upstreams',
    'keys',
    'admin-port',
    'max-lag',
    'control',
  ],
  options: { ...commandOptions, ...controlOptions, ...embeddedMemberOptions },
  limits: {
    ...httpLimits,
    ...budgetLimits,
    ...webSocketLimits,
    ...rpcLimits,
    ...gatewayLimits,
    ...memoryLimits,
    ...traceLimits,
    ...gossipLimits,
    ...routingLimits,
    ...accessLimits,
    ...processLimits,
  },
  async run(invocation) {
    if (invocation.values.controlDataPath === undefined) return runGateway(invocation)

    // Start the embedded member of the control store before the gateway, because the store may need it for a quorum.
    await using scope = openScope('embedded member')
    const { startEmbeddedMember } = await import('#service/control/embedded-member.ts')
    const member = await startEmbeddedMember(invocation.values, scope)
    await member.untilJoined()

    await runGateway(invocation, member.port)
  },
})

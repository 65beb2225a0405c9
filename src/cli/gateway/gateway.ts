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
import { threadLimits } from '#service/serving/limits.ts'
import { Fault } from '#base/lib/fault.ts'
import { redactArgument } from '#base/lib/url-format.ts'
import { defineCommand, invoke, type Registry } from '#cli/command.ts'
import { type ReplicaInvocation, resolveInvocation } from '#service/replica/invocation.ts'
import { runGateway } from '#service/gateway/gateway.ts'

/** The flags that the replica takes from the gateway, unless it has its own. */
const INHERITED = ['config', 'machine']

export const gatewayCommand = defineCommand({
  name: 'gateway',
  description:
    'Balances requests over the replicas that have the served head, and forwards to masters what only a node can serve. Gateways with the same control store share one head (docs/concepts/guarantees.md#one-head). The limits on gas, batches and log ranges are options of the replicas, and gateways adopt them. With `-- replica` and its options, the process also runs that replica, and reads from it without a network hop.',
  operands: '[-- replica [its options]]',
  examples: [
    'drover gateway --join 127.0.0.1:8650',
    'drover gateway --replicas 127.0.0.1:8556 --masters 127.0.0.1:8641',
    'drover gateway --join 127.0.0.1:8650 -- replica --join 127.0.0.1:8650 --datadir ./r1',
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
    'rpc-threads',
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
    ...threadLimits,
  },
  async run(invocation, given) {
    const replica = await invokeReplica(invocation.operands, given)
    if (invocation.values.controlDataPath === undefined) return runGateway(invocation, { replica })

    // Start the embedded member of the control store before the gateway, because the store may need it for a quorum.
    await using scope = openScope('embedded member')
    const { startEmbeddedMember } = await import('#service/control/embedded-member.ts')
    const member = await startEmbeddedMember(invocation.values, scope)
    await member.untilJoined()

    await runGateway(invocation, { opened: member.port, replica })
  },
})

/**
 * Parses the options after `-- replica`. Returns undefined if the gateway runs alone.
 *
 * @param args all arguments of `drover gateway`
 * @throws Fault options/*
 */
async function invokeReplica(
  operands: readonly string[],
  { args, registry }: { readonly args: readonly string[]; readonly registry: Registry },
): Promise<ReplicaInvocation | undefined> {
  const [role, ...own] = operands
  if (args.at(-1) === '--')
    throw new Fault('options/missing', '-- must be followed by replica and its options')
  if (role === undefined) return undefined

  // Require the `--`, because without it the replica's flags would have been parsed as the gateway's.
  const gatewayArgs = args.slice(0, -operands.length)
  if (role !== 'replica' || gatewayArgs.pop() !== '--')
    throw new Fault(
      'options/unknown',
      `unexpected argument '${redactArgument(role)}'; to run a replica too, append -- replica and its options`,
    )

  const { replicaCommandOptions: options } = await import('#service/options/roles/replica.ts')
  const inherited = INHERITED.flatMap((flag) =>
    findFlag(own, flag).length > 0 ? [] : findFlag(gatewayArgs, flag),
  )
  return resolveInvocation(await invoke({ name: 'replica', options }, [...inherited, ...own], registry))
}

/** Returns the arguments that set a flag with a value, or none. */
function findFlag(args: readonly string[], flag: string): readonly string[] {
  const at = args.indexOf(`--${flag}`)
  return at >= 0 ? args.slice(at, at + 2) : args.filter((arg) => arg.startsWith(`--${flag}=`))
}

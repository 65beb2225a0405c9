/**
 * `drover status --members`: queries one gossip member, without joining the cluster. The member returns the
 * settings that all members share, and the trends: the methods and contracts that callers request most.
 */
import { checkGossipAddress } from './join.ts'
import { resolveSecret, type SecretSettings } from '#service/runtime/credentials/secret.ts'
import { type TlsSettings, transportFor } from '#service/runtime/credentials/tls.ts'
import { Fault } from '#base/lib/fault.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { type GossipReport, inspectGossip } from '#cluster/gossip/inspect.ts'

const QUERY_TIMEOUT_MS = 1_000

export const memberOptions = {
  join: {
    flag: 'join',
    type: 'list',
    address: 'gossip',
    default: '',
    value: 'address,...',
    group: 'Cluster',
    help: 'Internal address of any member, from which the others are found',
  },
  set: {
    flag: 'set',
    type: 'text',
    value: 'name=value',
    group: 'With --members',
    help: 'First change a gossip setting on all members: votes, forget-seconds or avoid',
  },
} as const satisfies OptionTable

/**
 * Applies `--set`, and returns one member's view of the gossip network.
 *
 * @throws Fault options/*, net/*, member/*
 */
export async function inspectMembers(
  values: OptionValues<typeof memberOptions> & SecretSettings & TlsSettings,
): Promise<GossipReport> {
  for (const address of values.join) checkGossipAddress(address, '--join')
  return inspectGossip(
    {
      join: values.join,
      timeoutMs: QUERY_TIMEOUT_MS,
      secret: resolveSecret(values),
      set: values.set === undefined ? undefined : parseSetting(values.set),
    },
    { transport: transportFor(values), clock: createClock(), random: createRandom() },
  )
}

/** Parses the `NAME=VALUE` of `--set`. The value must not contain control characters. @throws Fault options/invalid */
function parseSetting(text: string): { readonly name: string; readonly value: string } {
  const [, name, value = ''] = /^([\w-]{1,32})=(\P{Cc}{0,1024})$/u.exec(text) ?? []
  if (name !== undefined) return { name, value }
  throw new Fault(
    'options/invalid',
    '--set expects NAME=VALUE, such as votes=3, with a value of at most 1,024 characters',
  )
}

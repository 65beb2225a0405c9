/** `drover status --members`: queries one gossip member for the member list, without joining the cluster. */
import { checkGossipAddress } from './join.ts'
import { resolveSecret, type SecretSettings } from '#cli/shared/secret.ts'
import { type TlsSettings, transportFor } from '#cli/shared/tls.ts'
import { Fault } from '#lib/fault.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { inspectGossip } from '#gossip/inspect.ts'
import { QUERY_TIME_MAX_MS } from '#gossip/codec/frames.ts'
import { reportText } from './report-text.ts'

export const memberQueryOptions = {
  join: {
    flag: 'join',
    type: 'list',
    address: 'gossip',
    default: '',
    value: 'address,...',
    group: 'With --members',
    help: 'Gossip address of any member. The first one that responds is queried',
  },
  timeoutMs: {
    flag: 'query-timeout',
    type: 'duration',
    default: '1s',
    min: 10,
    max: QUERY_TIME_MAX_MS,
    group: 'With --members',
    help: 'How long that member waits for responses from the others',
  },
  above: {
    flag: 'state-above',
    type: 'integer',
    min: 0,
    value: 'block',
    group: 'With --members',
    help: 'List only members whose full state or snapshot is above this block',
  },
  generation: {
    flag: 'state-generation',
    type: 'integer',
    min: 1,
    group: 'With --members',
    help: 'List only members whose full state or snapshot is of this generation',
  },
  set: {
    flag: 'set',
    type: 'text',
    value: 'name=value',
    group: 'With --members',
    help: 'First change a gossip setting on all members: votes, forget-seconds or avoid',
  },
} as const satisfies OptionTable

/** Prints all members with their health, head and load, after applying `--set`. @throws Fault options/* */
export async function printMembers(
  values: OptionValues<typeof memberQueryOptions> & SecretSettings & TlsSettings & { readonly json: boolean },
): Promise<void> {
  if (values.join.length === 0)
    throw new Fault('options/missing', '--members requires --join with the gossip address of any member')
  for (const address of values.join) checkGossipAddress(address, '--join')
  const report = await inspectGossip(
    {
      ...values,
      secret: resolveSecret(values),
      set: values.set === undefined ? undefined : parseSetting(values.set),
    },
    { transport: transportFor(values), clock: createClock(), random: createRandom() },
  )
  process.stdout.write(`${values.json ? JSON.stringify(report, null, 2) : reportText(report)}\n`)
}

function parseSetting(text: string): { readonly name: string; readonly value: string } {
  const [, name, value = ''] = /^([\w-]{1,32})=(\P{Cc}{0,1024})$/u.exec(text) ?? []
  if (name !== undefined) return { name, value }
  throw new Fault(
    'options/invalid',
    '--set expects NAME=VALUE, such as votes=3, with a value of at most 1,024 characters',
  )
}

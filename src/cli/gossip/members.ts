/** `drover members` asks one member of the overlay, without becoming one. */
import { defineCommand } from '#cli/shared/command.ts'
import { installCommittedCore } from '#cli/shared/core.ts'
import { checkOverlayAddress } from './join.ts'
import { secretIn, secretOptions } from '#cli/shared/secret.ts'
import { tlsOptions, transportFor } from '#cli/shared/tls.ts'
import { Fault } from '#lib/fault.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { OptionTable } from '#lib/options.ts'
import { visit } from '#gossip/visit.ts'
import { QUERY_TIME_MAX_MS } from '#gossip/codec/frames.ts'
import { reportText } from './report-text.ts'

const options = {
  join: {
    flag: 'join',
    type: 'list',
    required: true,
    value: 'ADDRESS,…',
    help: 'the --overlay address of a member; of several, the first that answers is asked',
  },
  timeoutMs: {
    flag: 'query-time',
    type: 'duration',
    default: '1s',
    min: 10,
    max: QUERY_TIME_MAX_MS,
    help: 'how long that member waits for the answers of the others',
  },
  above: {
    flag: 'state-above',
    type: 'integer',
    min: 0,
    value: 'BLOCK',
    help: 'name only holders of the whole state, or of a snapshot, above this block',
  },
  generation: {
    flag: 'state-generation',
    type: 'integer',
    min: 1,
    help: 'name only holders of this generation',
  },
  set: {
    flag: 'set',
    type: 'text',
    value: 'NAME=VALUE',
    help: 'first change a soft setting everywhere: votes, forget-seconds or avoid',
  },
  json: { flag: 'json', type: 'switch', help: 'print JSON' },
} as const satisfies OptionTable

export const membersCommand = defineCommand({
  name: 'members',
  summary: 'who is in the overlay, and what users ask for',
  text: `
Shows all members with their health, head and load, the holders of the whole state and of snapshots, and the soft settings.
  drover members --join 127.0.0.1:8600
  drover members --join 127.0.0.1:8600 --set avoid=r2`,
  options: { ...options, ...secretOptions, ...tlsOptions },
  async run({ values }) {
    installCommittedCore() // hashes of the handshake
    for (const address of values.join) checkOverlayAddress(address, '--join')
    const report = await visit(
      {
        ...values,
        secret: secretIn(values),
        set: values.set === undefined ? undefined : settingIn(values.set),
      },
      { transport: transportFor(values), clock: createClock(), random: createRandom() },
    )
    process.stdout.write(`${values.json ? JSON.stringify(report, null, 2) : reportText(report)}\n`)
  },
})

function settingIn(text: string): { readonly name: string; readonly value: string } {
  const [, name, value = ''] = /^([\w-]{1,32})=(\P{Cc}{0,1024})$/u.exec(text) ?? []
  if (name !== undefined) return { name, value }
  throw new Fault('options/invalid', '--set takes NAME=VALUE, as votes=3, with at most 1,024 characters')
}

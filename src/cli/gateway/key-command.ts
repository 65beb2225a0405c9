/** `drover key`: the table of API keys. */
import { randomBytes } from 'node:crypto'
import { clientCommand, say } from '#cli/control/client-command.ts'
import { numberIn } from '#cli/control/options.ts'
import { columns } from '#cli/shared/options/shown.ts'
import { installCommittedCore } from '#cli/shared/core.ts'
import {
  ANONYMOUS,
  addApiKey,
  changeApiKey,
  type KeyTerms,
  listApiKeys,
  removeApiKey,
} from '#control/client/api-keys.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { digestOf } from '#gateway/auth/accounts.ts'
import { checkMethods } from './key-sources.ts'

const KEY_BYTES = 24

const options = {
  rate: {
    flag: 'rate',
    type: 'text',
    value: 'N',
    help: 'cost units a second at each gateway; `unset` removes this or another term',
  },
  burst: {
    flag: 'burst',
    type: 'text',
    value: 'N',
    help: 'units that can be saved up (default: twice the rate)',
  },
  allow: { flag: 'allow', type: 'list', value: 'METHOD,…', help: 'the only methods; eth_* names many' },
  deny: { flag: 'deny', type: 'list', value: 'METHOD,…', help: 'methods that are refused in any case' },
  sockets: { flag: 'sockets', type: 'text', value: 'N', help: 'open WebSockets at each gateway' },
  lane: {
    flag: 'lane',
    type: 'choice',
    choices: ['public', 'private'],
    help: 'private: all its transactions go to the private relays',
  },
} as const satisfies OptionTable

export const apiKeyCommand = clientCommand({
  name: 'key',
  summary: 'the table of API keys; a new key is printed once',
  forms: ['', 'add NAME', 'set NAME', 'remove NAME'],
  options,
  async run(control, [verb, name = ''], values) {
    const terms = termsIn(values)
    checkMethods(terms)
    if (verb === 'add' && name !== ANONYMOUS) {
      installCommittedCore()
      const key = randomBytes(KEY_BYTES).toString('hex')
      await addApiKey(control, name, { digest: digestOf(key), ...terms })
      return say([key])
    }
    if (verb === 'add') await addApiKey(control, name, terms)
    if (verb === 'set') await changeApiKey(control, name, terms)
    if (verb === 'remove') await removeApiKey(control, name)
    const keys = await listApiKeys(control, (why) => say([`left out: ${why}`]))
    say(
      columns([...keys].map(([each, { digest: _, ...own }]) => [each, Object.entries(own).flat().join(' ')])),
    )
  },
})

function termsIn(values: OptionValues<typeof options>): KeyTerms {
  const terms = (Object.keys(options) as (keyof typeof options)[]).flatMap((name): [string, unknown][] => {
    const value = values[name]
    if (value === undefined) return []
    if (String(value) === 'unset') return [[name, undefined]]
    return [[name, options[name].type !== 'text' ? value : value === '0' ? 0 : numberIn(String(value))]]
  })
  return Object.fromEntries(terms)
}

/** `drover key`: manages the API keys in the control store. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { randomBytes } from 'node:crypto'
import { clientCommand, printLines } from '#cli/control/client-command.ts'
import { parsePositiveInteger } from '#service/options/roles/control.ts'
import { formatColumns } from '#service/options/format.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import {
  ANONYMOUS,
  addApiKey,
  type ApiKeys,
  changeApiKey,
  type KeyPolicy,
  listApiKeys,
  removeApiKey,
} from '#cluster/control/client/api-keys.ts'
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import { hashApiKey } from '#gateway/auth/accounts.ts'
import { checkMethods } from '#service/options/key-file.ts'

const KEY_BYTES = 24

const options = {
  rate: {
    flag: 'rate',
    type: 'text',
    value: 'n',
    help: 'Rate limit in cost units per second, for all gateways of a group together. `unset` clears this or another limit',
  },
  burst: {
    flag: 'burst',
    type: 'text',
    value: 'n',
    help: 'Burst size in cost units (default: twice the rate)',
  },
  allow: {
    flag: 'allow',
    type: 'list',
    value: 'method,...',
    help: 'Allow only these methods. Wildcards such as eth_* are accepted',
  },
  deny: {
    flag: 'deny',
    type: 'list',
    value: 'method,...',
    help: 'Reject a request that has one of these methods, or one with the same effect, with HTTP 403, even if --allow lists it',
  },
  forwardMethods: {
    flag: 'forward-methods',
    type: 'list',
    value: 'method,...',
    help: "Add to the gateway's --forward-methods for this key. jsTracers allows JavaScript tracers, and unboundedCalls the traces and bundles whose output the node cannot limit",
  },
  denyMethods: {
    flag: 'deny-methods',
    type: 'list',
    value: 'method,...',
    help: "Add to the gateway's --deny-methods for this key. Unlike --deny, it also takes the node's own tracers, and fails only that call of a batch",
  },
  sockets: {
    flag: 'sockets',
    type: 'text',
    value: 'n',
    help: 'Maximum number of WebSocket connections, at all gateways of a group together',
  },
  batchCalls: {
    flag: 'batch-calls',
    type: 'text',
    value: 'n',
    help: 'Maximum number of calls in a batch',
  },
  rangeBlocks: {
    flag: 'range-blocks',
    type: 'text',
    value: 'n',
    help: 'Maximum number of blocks in one query for logs or traces',
  },
  origins: {
    flag: 'origins',
    type: 'list',
    value: 'origin,...',
    help: 'Accept the key only from web pages of these origins, as in https://*.example.com',
  },
  lane: {
    flag: 'lane',
    type: 'choice',
    choices: ['public', 'private'],
    help: 'With private, all transactions of the key go to the private relays',
  },
} as const satisfies OptionTable

export const apiKeyCommand = clientCommand({
  name: 'key',
  description:
    'Lists, adds, changes and removes the API keys in the control store, which gateways with `--keys control` enforce. A new key is printed only once.',
  examples: [
    'drover key',
    "drover key add shop --rate 1000 --deny 'debug_*,trace_*'",
    'drover key set shop --rate unset',
  ],
  forms: ['', 'add NAME', 'set NAME', 'remove NAME'],
  options,
  async run(control, [verb, name = ''], values) {
    const policy = parsePolicy(values)
    checkMethods(policy)

    const warning = values.clusterFile && unenforcedWarning(values.clusterFile)
    if (warning !== undefined) process.stderr.write(`warning: ${warning}\n`)

    // Generate a new key, and print it. The control store keeps only its hash. The name `ANONYMOUS` gets no
    // key, because its policy applies to the callers who send none.
    if (verb === 'add' && name !== ANONYMOUS) {
      installPrebuiltWasm()
      const key = randomBytes(KEY_BYTES).toString('hex')
      await addApiKey(control, name, { digest: hashApiKey(key), ...policy })
      return printLines([key])
    }

    if (verb === 'add') await addApiKey(control, name, policy)
    if (verb === 'set') await changeApiKey(control, name, policy)
    if (verb === 'remove') await removeApiKey(control, name)

    const keys = await listApiKeys(control, (reason) => printLines([`skipping invalid API key: ${reason}`]))
    const rows = [...keys].map(([keyName, { digest: _, ...fields }]) => [
      keyName,
      Object.entries(fields).flat().join(' '),
    ])
    printLines(formatColumns(rows))
    for (const problem of ineffectiveRules(keys)) process.stderr.write(`warning: ${problem}\n`)
  },
})

/** Describes the stored keys that have a rule without effect. Gateways load such a key all the same. */
export function ineffectiveRules(keys: ApiKeys): string[] {
  return [...keys].flatMap(([name, key]) => {
    try {
      checkMethods(key)
      return []
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      return [`API key ${name}: ${error.message}`]
    }
  })
}

/** Describes the gateways that ignore the control store's keys. Returns undefined if there are none. */
export function unenforcedWarning({ machines, path }: ClusterFile): string | undefined {
  const ignoresKeys = ({ role, options }: Process): boolean =>
    role === 'gateway' && options['keys']?.text !== 'control'
  const names = machines.filter(({ processes }) => processes.some(ignoresKeys)).map(({ name }) => name)
  if (names.length === 0) return undefined

  return `these keys are not checked on ${names.join(', ')}: set gateway.keys to control in ${path}, and reload`
}

/**
 * Builds a key policy from the options that were passed. The value `unset` becomes undefined, which clears
 * the field.
 */
function parsePolicy(values: OptionValues<typeof options>): KeyPolicy {
  const policy: Record<string, unknown> = {}
  for (const name of Object.keys(options) as (keyof typeof options)[]) {
    const value = values[name]
    if (value === undefined) continue

    // The numeric limits are declared as text, so that they also accept `unset`.
    if (String(value) === 'unset') policy[name] = undefined
    else if (options[name].type !== 'text') policy[name] = value
    else policy[name] = value === '0' ? 0 : parsePositiveInteger(String(value))
  }
  return policy
}

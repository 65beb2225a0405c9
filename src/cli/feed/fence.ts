/**
 * `drover fence`: excludes a faulty master from the cluster. A healthy master validates the fence against the
 * feed and appends it (docs/concepts/verification.md).
 */
import { defineCommand } from '#cli/command.ts'
import { installCommittedWasm } from '#runtime/wasm.ts'
import { sendAdminRequest, describeAuthFailure } from '#runtime/master-port.ts'
import { resolveSecret, secretOptions } from '#runtime/secret.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'

const TIMEOUT_MS = 30_000

const options = {
  from: {
    flag: 'from',
    type: 'integer',
    required: true,
    min: 1,
    value: 'block',
    help: 'First block that may be wrong',
  },
  masterUrl: {
    flag: 'master',
    type: 'text',
    address: 'master',
    default: 'http://127.0.0.1:8640',
    value: 'url',
    help: 'HTTP address of a healthy master',
  },
} as const satisfies OptionTable

export const fenceCommand = defineCommand({
  name: 'fence',
  description:
    'The fenced master exits, and its ID is ignored from then on. The other masters derive the blocks again starting at --from, and replicas replace them atomically.',
  operands: '<master-id>',
  examples: ['drover fence m1 --from 5166 --master http://127.0.0.1:8640'],
  options: { ...options, ...secretOptions },
  async run({ values, operands }) {
    const [master, ...more] = operands
    if (master === undefined || more.length > 0)
      throw new Fault('options/invalid', 'expected exactly one master ID: drover fence MASTER --from N')
    installCommittedWasm() // signing the request needs its hash functions
    const { from, masterUrl } = values
    const secret = resolveSecret(values)
    const { status, text } = await send({ master, from }, masterUrl, secret)
    if (status === 401)
      throw new Fault('fence/rejected', `the master at ${masterUrl} ${describeAuthFailure(secret)}`)
    if (status !== 200) throw new Fault('fence/rejected', `cannot fence ${master}: ${text}`, { status })
    process.stdout.write(
      `fenced ${master}; the other masters derive the blocks again starting at block ${from}\n`,
    )
  },
})

/** Posts the fence request to a master's HTTP port. @throws Fault fence/no-master */
async function send(
  body: object,
  url: string,
  secret: string | undefined,
): Promise<{ status: number; text: string }> {
  try {
    return await sendAdminRequest(new URL('/fence', url), { body, secret, timeoutMs: TIMEOUT_MS })
  } catch (cause) {
    const message = `the master at ${url} did not confirm the fence: ${messageOf(cause)}. Check --master and run the command again`
    throw new Fault('fence/no-master', message, {}, { cause })
  }
}

/** `drover doctor`: reports what Drover can do beside an execution client, before anything is started. */
import { defineCommand } from '#cli/shared/command.ts'
import { readExpectedChain } from '#cli/shared/expected-chain.ts'
import { readGenesisBlock } from '#cli/shared/genesis-file.ts'
import { wrap } from '#cli/shared/options/help.ts'
import { installCommittedWasm } from '#cli/shared/wasm.ts'
import { Fault } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import { redactUrl } from '#lib/url-format.ts'
import { masterOptions } from '#master/options.ts'
import type { Finding } from '#master/profile/findings.ts'
import { type Examination, examineClient } from './examine.ts'

const { clientUrl, clientHeadsUrl, clientTimeoutMs, chain, genesisPath } = masterOptions
const options = {
  clientUrl,
  clientHeadsUrl,
  clientTimeoutMs,
  chain,
  genesisPath,
  json: { flag: 'json', type: 'switch', help: 'Print JSON' },
} as const satisfies OptionTable

/** The overall result for each status, from the worst to the best. */
const VERDICTS = [
  { status: 'failed', exitCode: 1, text: 'Drover cannot work with this client as it is configured.' },
  { status: 'waiting', exitCode: 75, text: 'The client is not ready yet. A master would wait for it.' },
  { status: 'limited', exitCode: 0, text: 'Drover works with this client, with the limits above.' },
  { status: 'ok', exitCode: 0, text: 'Drover works with this client.' },
] as const
const STATUS_WIDTH = 9
const TOPIC_WIDTH = 14
const TEXT_WIDTH = 77

export const doctorCommand = defineCommand({
  name: 'doctor',
  description:
    "Probes an execution client as a master would, and prints what works, what is limited and what cannot work, with the client's flags that help. Exits with 1 if Drover cannot work with it, and with 75 if it is not ready yet.",
  examples: [
    'drover doctor --client ipc:/tmp/reth.ipc --chain mainnet',
    'drover doctor --client http://127.0.0.1:8545 --json',
  ],
  featured: ['client', 'client-heads', 'chain', 'genesis', 'json'],
  options,
  async run({ values }) {
    installCommittedWasm()
    const examining = examineClient({
      ...values,
      genesis: values.genesisPath === undefined ? undefined : readGenesisBlock(values.genesisPath),
      expected: readExpectedChain(values),
      checksPeerPort: true,
    })
    const { profile, findings } = await (values.json ? examining.catch(toFailedFinding) : examining)
    const { status, exitCode, text } =
      VERDICTS.find((one) => findings.some(({ status }) => status === one.status)) ?? VERDICTS[3]
    const client = redactUrl(values.clientUrl)
    const title = `${profile?.version ?? 'Unnamed client'} at ${client}, block ${profile?.head}`
    process.stdout.write(
      values.json
        ? `${JSON.stringify({ status, client, findings, profile }, null, 2)}\n`
        : `${title}\n\n${renderFindings(findings)}\n\n${text}\n`,
    )
    process.exitCode = exitCode
  },
})

/** Reports a client that cannot be examined at all as a finding, so that a script always gets JSON. */
function toFailedFinding(error: unknown): { profile: null; findings: Examination['findings'] } {
  if (!(error instanceof Fault)) throw error
  const { message: text, code } = error
  return { profile: null, findings: [{ topic: 'connection', status: 'failed', text, code }] }
}

/** Renders findings as a table. A remedy is never wrapped, so that its flags can be copied. */
export function renderFindings(findings: readonly Finding[]): string {
  const indent = `\n${' '.repeat(STATUS_WIDTH + TOPIC_WIDTH)}`
  const rows = findings.map(({ status, topic, text, remedy }) => {
    const remedies = remedy?.split('; or ').map((one, i) => `${i === 0 ? 'Fix:' : ' or:'} ${one}`) ?? []
    const lines = [...wrap(text, TEXT_WIDTH).split('\n'), ...remedies]
    return `${status.padEnd(STATUS_WIDTH)}${topic.padEnd(TOPIC_WIDTH)}${lines.join(indent)}`
  })
  return rows.join('\n')
}

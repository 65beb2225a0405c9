/**
 * `node tools/containers.ts [NAME…] [flags]`: runs the Helm chart under a real kubelet, and the Compose file under Docker
 * (docs/internals/testing.md#containers). A name is `kubernetes`, `compose`, or a step of the first.
 *   --images DIR  keeps the images there, and builds them only if they are missing
 *   --logs DIR    keeps the logs there, also if every check holds
 *
 * While callers read, it scales both kinds of replicas, rotates the secret, rolls all pods, stops S3, and mistypes a value.
 * No request may fail, no container may crash, and the node must not be asked for state.
 *
 * The last steps run the autoscalers with metrics-server. Calls that read new keys must start no pod (`cold`). Heavy calls
 * (`warm`) and cheap reads (`gateways`) must add pods, which leave afterwards. `autoscalers.log` has what was measured.
 */
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { buildImages } from '#test/containers/images.ts'
import { STEPS } from '#test/containers/kubernetes.ts'
import { missingForContainers, runInNamespaces } from '#test/containers/namespaces.ts'
import { exitWithError, readNamesAndFlags } from './lib/flags.ts'

const { names, flags } = readNamesAndFlags('containers', {
  images: { type: 'string' },
  logs: { type: 'string' },
})
const known = ['kubernetes', 'compose', ...Object.keys(STEPS)]
for (const name of names)
  if (!known.includes(name)) exitWithError('containers', `expected one of ${known.join(', ')}, got ${name}`)
const isNamed = (...some: readonly string[]) => names.length === 0 || some.some((one) => names.includes(one))
const steps = Object.keys(STEPS).filter((step) => isNamed('kubernetes', step))
const trials = [
  ...(steps.length > 0 ? [['kubernetes', ...steps]] : []),
  ...(isNamed('compose') ? [['compose']] : []),
]

const missing = missingForContainers()
if (missing === undefined) await runTrials()
else console.log(`skip containers: ${missing}`)

async function runTrials(): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-'))
  const stop = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => stop.abort())
  try {
    const images = resolve(flags.images ?? join(dir, 'images'))
    if (!existsSync(join(images, 'drover.tar'))) buildImages(images)
    for (const [trial = '', ...rest] of trials) {
      if (stop.signal.aborted) break
      mkdirSync(join(dir, trial, 'logs'), { recursive: true })
      const hasPassed = await runInNamespaces(join(dir, trial), [images, trial, ...rest], stop.signal)
      if (!hasPassed) process.exitCode = 1
      if (hasPassed && flags.logs === undefined) continue
      const logs = join(flags.logs ?? `${dir}-logs`, trial)
      cpSync(join(dir, trial, 'logs'), logs, { recursive: true })
      console.log(`The logs are in ${logs}`)
    }
  } finally {
    rmSync(dir, { recursive: true })
  }
}

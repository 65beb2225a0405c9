/** `node tools/deploy.ts` writes deploy/: a cluster for systemd, Compose and Kubernetes, and what watches it. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { monitoringFiles } from '#tools/monitoring/files.ts'
import { CLUSTER } from './deploy/command.ts'
import { compose } from './deploy/compose.ts'
import { kubernetes } from './deploy/kubernetes.ts'
import { systemdFiles } from './deploy/systemd.ts'

const files: Record<string, string> = {
  ...systemdFiles,
  'kubernetes.yaml': kubernetes(),
  'compose.yaml': compose(),
  ...monitoringFiles(CLUSTER, {
    gateway: ['gateway:8545'],
    replica: ['replica1:8555', 'replica2:8555'],
    master: ['master1:8640', 'master2:8640'],
  }),
}

const root = join(import.meta.dirname, '..', 'deploy')
const stale: string[] = []
for (const [name, text] of Object.entries(files)) {
  const path = join(root, name)
  if (existsSync(path) && readFileSync(path, 'utf8') === text) continue
  stale.push(name)
  if (process.argv.includes('--check')) continue
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
}
if (process.argv.includes('--check') && stale.length > 0) {
  console.error(`deploy/ is stale: ${stale.join(', ')}. Run: node tools/deploy.ts`)
  process.exitCode = 1
}

/**
 * Chaos scenario: validates the systemd units, the Containerfile and the release artifacts, each with the
 * real tool that consumes it, and runs the package on other platforms.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { needs } from '#test/support/prerequisites.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { type FaultTable, onEachStack, procedures } from './chaos.ts'
import { buildAndStartImage } from './deploy/image.ts'
import { inSmallAddressSpace, onArm64, onNewestNode, onNode20 } from './deploy/platforms.ts'
import { buildRelease, inspectRelease } from './deploy/release.ts'
import { missingForNetwork } from './hosts/network.ts'
import { missingForDisk } from './power/disk.ts'
import { runUnderSystemd } from './systemd/trial.ts'

const PACKAGE_CHECKS: Readonly<Record<string, (dir: string, tarball: string) => unknown>> = {
  release: (_, tarball) => inspectRelease(dirname(tarball)),
  'newest-node': onNewestNode,
  'node-20': onNode20,
  'address-space': inSmallAddressSpace,
  arm64: onArm64,
}

export const deploy: readonly FaultTable[] = [
  {
    name: 'package',
    faults: Object.keys(PACKAGE_CHECKS),
    minutes: 8,
    missing: () => needs('platforms').skip,
    async start(_, { ends }) {
      const tarball = buildRelease(temporaryDir(ends))
      return { inject: async (name) => void (await PACKAGE_CHECKS[name]?.(temporaryDir(ends), tarball)) }
    },
  },
  {
    name: 'manifests',
    minutes: 4,
    missing: () => needs('platforms').skip,
    ...procedures({ units: verifyUnits, image: ({ ends }) => buildAndStartImage(temporaryDir(ends)) }),
  },
  {
    name: 'systemd',
    minutes: 18,
    missing: () =>
      missingForNetwork() ?? missingForDisk() ?? needs('platforms', 'geth', 'kafka', 'etcd').skip,
    ...onEachStack(runUnderSystemd),
  },
]

function temporaryDir(ends: AsyncDisposableStack): string {
  return ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-deploy-'))).path
}

/**
 * Verifies the systemd units. systemd only warns about an unknown key, so any output about a unit is a
 * failure.
 */
function verifyUnits(): void {
  const names = [
    'drover',
    'drover-master',
    ...['master', 'replica', 'gateway'].map((role) => `drover@${role}`),
  ]
  const units = names.map((name) => join(ROOT, 'deploy', 'systemd', `${name}.service`))
  const { status, stderr } = spawnSync('systemd-analyze', ['verify', ...units], { encoding: 'utf8' })
  if (status !== 0 || stderr.includes('drover')) throw new Error(stderr)
}

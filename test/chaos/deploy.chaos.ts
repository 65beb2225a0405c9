/**
 * Chaos scenario: validates the systemd units, the Containerfile and the release artifacts, each with the
 * real tool that consumes it, and runs the package on other platforms. A check whose tools are not installed is reported as missing.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { messageOf } from '#lib/fault.ts'
import { choiceFlag } from '#tools/flags.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { buildAndStartImage } from './deploy/image.ts'
import { inSmallAddressSpace, onArm64, onNewestNode, onNode20 } from './deploy/platforms.ts'
import { buildRelease, inspectRelease } from './deploy/release.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

interface Check {
  /** With cargo, the check also gets the release's package. */
  readonly programs: readonly string[]
  run(dir: string, tarball: string): unknown
}

const CHECKS: Record<string, Check> = {
  systemd: { programs: ['systemd-analyze'], run: verifyUnits },
  image: { programs: ['buildah', 'debootstrap'], run: buildAndStartImage },
  release: { programs: ['cargo'], run: (_, tarball) => inspectRelease(dirname(tarball)) },
  'newest-node': { programs: ['cargo'], run: onNewestNode },
  'node-20': { programs: ['cargo'], run: onNode20 },
  'address-space': { programs: ['cargo', 'prlimit'], run: inSmallAddressSpace },
  arm64: { programs: ['cargo', 'qemu-aarch64-static'], run: onArm64 },
}

export const scenario: ChaosScenario = {
  name: 'deploy',
  summary: 'the units are valid, the image starts, and a release is complete and runs on other platforms',
  flags: ['only'],
  missing(flags) {
    const lacks = selectedChecks(flags).map(([name]) => missingPrerequisites(name))
    return lacks.every(({ length }) => length > 0) ? `it needs ${lacks.flat().join(', ')}` : undefined
  },
  async run({ flags, log }) {
    const [held, violations, missing]: [string[], string[], string[]] = [[], [], []]
    using release = mkdtempDisposableSync(join(tmpdir(), 'drover-release-'))
    for (const [name, part] of selectedChecks(flags)) {
      const absent = missingPrerequisites(name)
      missing.push(...absent)
      if (absent.length > 0) continue
      log(name)
      using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-deploy-'))
      try {
        await part.run(dir.path, part.programs.includes('cargo') ? buildRelease(release.path) : '')
        held.push(name)
      } catch (error) {
        violations.push(`${name}: ${messageOf(error)}`)
      }
    }
    return {
      verdict: held.join(', '),
      violations,
      missing: [...new Set(missing)],
      counts: { parts: held.length },
    }
  },
}

function selectedChecks(flags: ChaosOptions['flags']) {
  const only = choiceFlag(flags, 'only', Object.keys(CHECKS))
  return Object.entries(CHECKS).filter(([name]) => name === (only ?? name))
}

function missingPrerequisites(name: string): string[] {
  const programs = CHECKS[name]?.programs ?? []
  const absent = programs.filter((program) => spawnSync(program, ['--help']).error !== undefined)
  const isDirty = programs.includes('cargo') && spawnSync('git', ['status', '--porcelain']).stdout.length > 0
  return isDirty ? [...absent, 'a tree without uncommitted changes'] : absent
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

/**
 * Chaos scenario: validates the systemd units, the Containerfile and the release artifacts, each with the
 * real tool that consumes it. A check whose tools are not installed is reported as missing.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '#lib/fault.ts'
import { choiceFlag } from '#tools/flags.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { buildAndStartImage } from './deploy/image.ts'
import { makeRelease } from './deploy/release.ts'
import type { ChaosScenario, ChaosOptions } from './chaos.ts'

const CHECKS: Record<string, { programs: readonly string[]; run(dir: string): unknown }> = {
  systemd: { programs: ['systemd-analyze'], run: verifyUnits },
  image: { programs: ['buildah'], run: buildAndStartImage },
  release: { programs: ['cargo'], run: makeRelease },
}

export const scenario: ChaosScenario = {
  name: 'deploy',
  summary: 'systemd verifies the units, buildah builds and starts the image, and a release is complete',
  flags: ['only'],
  missing(flags) {
    const lacks = selectedChecks(flags).map(([name]) => missingPrerequisites(name))
    return lacks.every(({ length }) => length > 0) ? `it needs ${lacks.flat().join(', ')}` : undefined
  },
  async run({ flags, log }) {
    const [held, violations, missing]: [string[], string[], string[]] = [[], [], []]
    for (const [name, part] of selectedChecks(flags)) {
      const absent = missingPrerequisites(name)
      missing.push(...absent)
      if (absent.length > 0) continue
      log(name)
      const dir = mkdtempSync(join(tmpdir(), 'drover-deploy-'))
      try {
        await part.run(dir)
        held.push(name)
      } catch (error) {
        violations.push(`${name}: ${messageOf(error)}`)
      } finally {
        rmSync(dir, { recursive: true, force: true })
      }
    }
    return { verdict: held.join(', '), violations, missing, counts: { parts: held.length } }
  },
}

function selectedChecks(flags: ChaosOptions['flags']) {
  const only = choiceFlag(flags, 'only', Object.keys(CHECKS))
  return Object.entries(CHECKS).filter(([name]) => name === (only ?? name))
}

function missingPrerequisites(name: string): string[] {
  const programs = CHECKS[name]?.programs ?? []
  const absent = programs.filter((program) => spawnSync(program, ['--help']).error !== undefined)
  const isDirty = name === 'release' && spawnSync('git', ['status', '--porcelain']).stdout.length > 0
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

/**
 * Chaos scenario: installs the packed package on three machines under a real systemd, by the production guide as it is printed.
 * It then operates the cluster, and cuts the power of all three (systemd/checks.ts). `--quick` does without Kafka and etcd.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { needs } from '#test/support/prerequisites.ts'
import { choiceFlag } from '#tools/flags.ts'
import type { ChaosOptions, ChaosScenario } from './chaos.ts'
import { missingForNetwork } from './hosts/network.ts'
import { missingForDisk } from './power/disk.ts'
import { CHECKS } from './systemd/checks.ts'
import { followGuide, printed } from './systemd/guide.ts'
import { debianTree, packageLayer } from './systemd/image.ts'
import { openSite, type Site, type Stack, STACKS } from './systemd/site.ts'

/** Debian packages, each with a program that it provides. */
const PACKAGES = {
  debootstrap: 'debootstrap',
  'systemd-container': 'systemd-nspawn',
  'openssh-client': 'ssh-keygen',
}

export const scenario: ChaosScenario = {
  name: 'systemd',
  summary: 'the production guide works as printed under systemd, through reloads and a power cut',
  flags: ['stack'],
  checkFlags: (options) => void stacksOf(options),
  missing() {
    const absent = Object.entries(PACKAGES).flatMap(([name, program]) =>
      spawnSync('sh', ['-c', `command -v ${program}`]).status === 0 ? [] : name,
    )
    if (absent.length > 0) return `it needs Debian, and apt-get install ${absent.join(' ')}`
    return missingForNetwork() ?? missingForDisk() ?? (needs('geth', 'kafka', 'etcd').skip || undefined)
  },
  async run(options) {
    using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-systemd-'))
    options.log('building the image')
    const install = printed('get-started/install.md', 'npm install -g')
    const layers = [await packageLayer(dir.path, install), await debianTree()]
    const violations: string[] = []
    let checks = 0
    for (const stack of stacksOf(options)) {
      await using resources = new AsyncDisposableStack()
      const site = await openSite(stack, layers, resources)
      const all = { 'the guide starts a healthy cluster': (one: Site) => followGuide(one, stack), ...CHECKS }
      try {
        for (const [name, check] of Object.entries(all)) {
          options.log(`${stack}: ${name}`)
          await check(site)
          checks++
        }
      } catch (error) {
        violations.push(`${stack}: ${inspect(error)}\nThe journals are in ${await saveJournals(site)}`)
      }
    }
    return {
      verdict: `${checks} checks passed on ${stacksOf(options).join(' and ')}`,
      violations,
      counts: { checks },
    }
  },
}

function stacksOf({ quick, flags }: Pick<ChaosOptions, 'quick' | 'flags'>): Stack[] {
  const only = choiceFlag(flags, 'stack', STACKS) ?? (quick ? 'built-in' : undefined)
  return STACKS.filter((stack) => stack === (only ?? stack))
}

async function saveJournals({ machines }: Site): Promise<string> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-journals-'))
  for (const machine of machines)
    writeFileSync(join(dir, `${machine.host.name}.log`), (await machine.run('journalctl --all')).stdout)
  return dir
}

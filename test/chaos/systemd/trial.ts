/**
 * Installs the packed package on three machines under a real systemd, by the production guide as it is printed. It then
 * operates the cluster, and cuts the power of all three. Each check builds on those before it.
 */
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Context, Stack } from '#test/chaos/chaos.ts'
import { CHECKS } from './checks.ts'
import { followGuide, printed } from './guide.ts'
import { debianTree, packageLayer } from './image.ts'
import { openSite } from './site.ts'

export async function runUnderSystemd(stack: Stack, { dir, ends, log }: Context): Promise<void> {
  const image = ends.use(mkdtempDisposableSync(join(tmpdir(), 'drover-systemd-')))
  const install = printed('get-started/install.md', 'npm install -g')
  const site = await openSite(stack, [await packageLayer(image.path, install), await debianTree()], ends)
  try {
    await followGuide(site, stack)
    for (const [name, check] of Object.entries(CHECKS)) {
      log(name)
      await check(site)
    }
  } finally {
    for (const machine of site.machines)
      writeFileSync(join(dir, `${machine.host.name}.log`), (await machine.run('journalctl --all')).stdout)
  }
}

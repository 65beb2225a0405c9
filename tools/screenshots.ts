/**
 * `node tools/screenshots.ts URL DIR [NAME:WIDTH:light|dark[:top] …]`: takes screenshots of a running dashboard.
 * With `top`, a picture ends below the block timeline. Review them after changing the dashboard, because no test checks
 * its appearance. Those in docs/images are `cluster:1280:light overview:1280:light:top`, a minute after `npm start`.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { startBrowser } from '#test/support/browser.ts'
import { waitFor } from '#test/support/wait.ts'

const ALL = ['wide-light:1280:light', 'wide-dark:1280:dark', 'phone-light:390:light', 'phone-dark:390:dark']
const RENDER_TIMEOUT_MS = 60_000
/** Rates need two samples after the page has opened. */
const SETTLE_MS = 3_500

const [url = 'http://127.0.0.1:8700', folder = 'screenshots', ...wanted] = process.argv.slice(2)
mkdirSync(folder, { recursive: true })
const browser = await startBrowser()
try {
  for (const view of wanted.length > 0 ? wanted : ALL) {
    const [name, width, scheme, part] = view.split(':')
    const page = await browser.open(url, {
      width: Number(width),
      motion: 'reduce',
      scheme: scheme === 'dark' ? 'dark' : 'light',
    })
    await waitFor('the page to render', RENDER_TIMEOUT_MS, async () =>
      (await page.evaluate(`document.querySelector('#verdict h1') !== null`)) ? true : undefined,
    )
    if (part === 'top')
      await page.evaluate(
        `for (const below of document.querySelectorAll('#timeline-panel ~ *')) below.style.display = 'none'`,
      )
    await sleep(SETTLE_MS)
    const file = join(folder, `${name}.png`)
    writeFileSync(file, await page.screenshot())
    console.log(file)
    for (const error of page.errors) console.error(error)
    await page.close()
  }
} finally {
  await browser.close()
}

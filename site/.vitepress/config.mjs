/** VitePress's configuration. tools/site.ts writes the pages and site.json first. */
import { readFileSync } from 'node:fs'
import mermaid from 'mermaid'
import { defineConfig } from 'vitepress'

// Node loads this itself, because the bundler of this file does not understand the root's tsconfig.json.
const { anchorOf } = await import(new URL('../../tools/check/links.ts', import.meta.url).href)
const { sidebar, base, out } = JSON.parse(readFileSync('pages/site.json', 'utf8'))

const THEMES = { light: 'neutral', dark: 'dark' }
/** Labels are measured during the build, so they need a font with the same widths on every system. */
const FONT = 'Arial, Helvetica, "Liberation Sans", sans-serif'
await mermaid.preload({ types: ['flowchart', 'sequence'], themes: Object.values(THEMES) })

export default defineConfig({
  title: 'Drover',
  description: 'Read replicas for Ethereum nodes',
  lang: 'en-GB',
  base,
  srcDir: 'pages',
  outDir: out,
  ignoreDeadLinks: 'localhostLinks',
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  // The pages are written for GitHub, so they get its anchors and none of VitePress's own syntax.
  markdown: {
    html: false,
    attrs: { disable: true },
    anchor: { slugify: anchorOf },
    config: (md) => md.use(literalBraces).use(diagrams),
  },
  // The search index is one large chunk, which is loaded only on the first search.
  vite: { build: { chunkSizeWarningLimit: 2_000 } },
  themeConfig: {
    nav: [{ text: 'All pages', link: '/contents' }],
    sidebar,
    outline: [2, 3],
    search: {
      provider: 'local',
      options: {
        detailedView: true,
        miniSearch: {
          searchOptions: {
            combineWith: 'AND',
            fuzzy: false,
            // Someone who searches for a flag or an error wants the page for users first.
            boostDocument: (id) => (/\/(decisions|internals|source)\//.test(id) ? 0.3 : 1),
          },
        },
      },
    },
  },
})

/** Keeps Vue from evaluating `{{ … }}` in text and inline code. */
function literalBraces(md) {
  for (const name of ['text', 'code_inline']) {
    const render = md.renderer.rules[name]
    md.renderer.rules[name] = (...args) => {
      const html = render(...args)
      return html.includes('{{') ? `<span v-pre>${html}</span>` : html
    }
  }
}

/** Draws Mermaid blocks during the build, once for each colour scheme, so that pages need no script for them. */
function diagrams(md) {
  const render = md.renderer.rules.fence
  md.renderer.rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index]
    if (info.trim() !== 'mermaid') return render(tokens, index, ...rest)
    return Object.entries(THEMES)
      .map(([scheme, theme]) => {
        const { svg } = mermaid.renderSync(content, { config: { theme, fontFamily: FONT } })
        return `<div class="diagram diagram-${scheme}" v-html="${md.utils.escapeHtml(JSON.stringify(svg))}"></div>`
      })
      .join('')
  }
}

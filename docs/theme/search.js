// Orders the results of a search. The users' pages come before internals, benchmarks and the changelog.
// A section also gains a share of its page's total score, so the main page of a subject beats a page that only touches it.

const USER_PAGE = /^(docs\/(?!internals\/)|examples\/)/;
const SHARE_OF_PAGE = 0.2;
const searchByScore = elasticlunr.Index.prototype.search;

/**
 * @param {string} query
 * @param {object} options
 * @returns {{ ref: string, score: number }[]}
 */
elasticlunr.Index.prototype.search = function (query, options) {
  /** @type {Map<string, number>} */
  const totals = new Map();
  const results = searchByScore.call(this, query, options);
  for (const result of results) {
    result.page = window.search.doc_urls[result.ref].split("#")[0];
    totals.set(result.page, (totals.get(result.page) ?? 0) + result.score);
  }
  for (const result of results) result.score += SHARE_OF_PAGE * totals.get(result.page);
  return results.sort((a, b) => USER_PAGE.test(b.page) - USER_PAGE.test(a.page) || b.score - a.score);
};

// Lists the results from the users' pages before those from internals, benchmarks and the changelog.

const USER_PAGE = /^(docs\/(?!internals\/)|examples\/)/;
const searchByScore = elasticlunr.Index.prototype.search;

/**
 * @param {string} query
 * @param {object} options
 * @returns {{ ref: string, score: number }[]}
 */
elasticlunr.Index.prototype.search = function (query, options) {
  /** @param {{ ref: string }} result */
  const rank = (result) => (USER_PAGE.test(window.search.doc_urls[result.ref]) ? 0 : 1);
  return searchByScore.call(this, query, options).sort((a, b) => rank(a) - rank(b));
};

// Moves the secret of a login link from the address bar into the form.
function takeSecret() {
  if (location.hash.length > 1) {
    document.getElementById("link").value = location.hash.slice(1);
    document.getElementById("paste").hidden = true;
    history.replaceState(null, "", location.pathname);
  }
}
addEventListener("hashchange", takeSecret);
takeSecret();

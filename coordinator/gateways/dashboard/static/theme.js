/* Applies the stored colour theme before anything is drawn; main.js and its modules load later. */
{
  const theme = localStorage.getItem("coordinator.theme");
  if (theme) document.documentElement.dataset.theme = theme;
}
